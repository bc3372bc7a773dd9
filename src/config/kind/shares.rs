//! The value of `maxmemory-databases`: each database's share of `maxmemory`.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::{Choices, Kind, Source, ValueError, choices};

/// The most that the reserves may total, so that other databases can use the rest of the memory.
const RESERVED_MAX: Portion = Portion(750);

/// A part of `maxmemory`, in tenths of a percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Portion(u32);

impl Portion {
    const WHOLE: Portion = Portion(1000);

    /// This part of `bytes`.
    #[inline]
    #[must_use]
    pub fn of(self, bytes: u64) -> u64 {
        bytes.saturating_mul(self.0.into()) / u64::from(Portion::WHOLE.0)
    }

    /// Parses a percentage with at most one decimal, such as `12.5%`.
    fn parse(text: &str) -> Option<Portion> {
        let number = text.strip_suffix('%')?;
        let (whole, tenths) = number.split_once('.').unwrap_or((number, "0"));
        let tenths = parse_digits(tenths).filter(|_| tenths.len() == 1)?;
        let portion = Portion(u32::from(parse_digits(whole)?) * 10 + u32::from(tenths));
        (portion <= Portion::WHOLE).then_some(portion)
    }
}

impl fmt::Display for Portion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 / 10, self.0 % 10) {
            (whole, 0) => write!(f, "{whole}%"),
            (whole, tenths) => write!(f, "{whole}.{tenths}%"),
        }
    }
}

choices! {
    /// The way in which a database departs from `maxmemory-policy`.
    pub enum DatabasePolicy {
        NoEviction = "noeviction",
        Volatile = "volatile",
        AllKeys = "allkeys",
    }
}

impl DatabasePolicy {
    /// Whether a database's policy, if it has one, lets a key with or without a TTL be evicted.
    #[inline]
    #[must_use]
    pub const fn lets_evict(policy: Option<DatabasePolicy>, has_ttl: bool) -> bool {
        match policy {
            None | Some(DatabasePolicy::AllKeys) => true,
            Some(DatabasePolicy::Volatile) => has_ttl,
            Some(DatabasePolicy::NoEviction) => false,
        }
    }
}

/// The options of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    pub reserve: Option<Portion>,
    pub limit: Option<Portion>,
    pub policy: Option<DatabasePolicy>,
}

impl Share {
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let portion = || {
            Portion::parse(value).ok_or_else(|| {
                format!("{name} must be a percentage of maxmemory, such as 20% or 0.5%: '{value}'")
            })
        };
        match name {
            "reserve" => self.reserve = Some(portion()?),
            "limit" => self.limit = Some(portion()?),
            "policy" => {
                let known = DatabasePolicy::KEYWORDS.iter().find(|(keyword, _)| *keyword == value);
                let policy = known.map(|(_, policy)| *policy);
                let unknown =
                    || format!("policy must be noeviction, volatile or allkeys: '{value}'");
                self.policy = Some(policy.ok_or_else(unknown)?);
            }
            _ => return Err(format!("'{name}' is not one of reserve, limit and policy")),
        }
        Ok(())
    }

    fn contradiction(self) -> Option<&'static str> {
        match (self.reserve, self.limit) {
            (_, Some(Portion(0))) => Some("has a limit of 0%, so it could store nothing"),
            (Some(reserve), Some(limit)) if reserve > limit => {
                Some("has a reserve above its limit")
            }
            _ => None,
        }
    }
}

impl fmt::Display for Share {
    /// Writes each option after a space.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.policy.map_or(Ok(()), |policy| write!(f, " policy={}", policy.keyword()))?;
        self.reserve.map_or(Ok(()), |reserve| write!(f, " reserve={reserve}"))?;
        self.limit.map_or(Ok(()), |limit| write!(f, " limit={limit}"))
    }
}

/// The options of each database by its number, up to the last one that has any. A clone is cheap,
/// and so is its comparison with the original.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shares(Arc<Vec<Share>>);

impl Shares {
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    #[must_use]
    pub fn of(&self, db: u8) -> Share {
        self.0.get(usize::from(db)).copied().unwrap_or_default()
    }

    /// The databases that have options, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (u8, Share)> {
        (0..=u8::MAX).zip(self.0.iter().copied()).filter(|(_, share)| *share != Share::default())
    }

    /// The sum of the reserves.
    #[must_use]
    pub fn reserved(&self) -> Portion {
        Portion(self.0.iter().filter_map(|share| Some(share.reserve?.0)).sum())
    }

    /// Checks the options against each other. A file needs this after its last line, because a
    /// later line may complete or override an earlier one.
    ///
    /// # Errors
    /// The first contradiction.
    pub fn check(&self) -> Result<(), String> {
        let mut found = self.iter().filter_map(|(db, share)| Some((db, share.contradiction()?)));
        match (found.next(), self.reserved()) {
            (Some((db, contradiction)), _) => Err(format!("database {db} {contradiction}")),
            (None, reserved) if reserved > RESERVED_MAX => Err(format!(
                "the reserves total {reserved}, but at most {RESERVED_MAX} may be reserved"
            )),
            _ => Ok(()),
        }
    }

    /// These shares with further clauses, each a database or a range and then its options.
    fn with(&self, words: &[&str]) -> Result<Shares, String> {
        let mut shares = Vec::clone(&self.0);
        for clause in words.chunk_by(|_, next| next.contains('=')) {
            let (first, options) = (clause[0], &clause[1..]);
            let databases = parse_range(first).ok_or_else(|| {
                format!("expected a database from 0 to 255, or a range such as 2-15: '{first}'")
            })?;
            if options.is_empty() {
                return Err(format!("'{first}' needs one of reserve=, limit= and policy="));
            }
            shares.resize(shares.len().max(databases.end() + 1), Share::default());
            for (name, value) in options.iter().filter_map(|option| option.split_once('=')) {
                shares[databases.clone()].iter_mut().try_for_each(|it| it.set(name, value))?;
            }
        }
        Ok(Shares(Arc::new(shares)))
    }

    /// One clause for each run of databases with the same options.
    fn clauses(&self) -> Vec<String> {
        let numbered: Vec<(u8, Share)> = self.iter().collect();
        let runs = numbered.chunk_by(|one, next| one.0 + 1 == next.0 && one.1 == next.1);
        let clause = |run: &[(u8, Share)]| match run {
            [(first, share), .., (last, _)] => format!("{first}-{last}{share}"),
            _ => format!("{}{}", run[0].0, run[0].1),
        };
        runs.map(clause).collect()
    }
}

impl std::str::FromStr for Shares {
    type Err = ValueError;

    /// Parses a value as CONFIG GET returns it.
    fn from_str(text: &str) -> Result<Shares, ValueError> {
        let args: Vec<&[u8]> = text.split_whitespace().map(str::as_bytes).collect();
        Clauses.read(&args, &Shares::default(), Source::Runtime)
    }
}

impl fmt::Display for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.clauses().join(" "))
    }
}

fn parse_digits(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

fn parse_range(text: &str) -> Option<RangeInclusive<usize>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = usize::from(parse_digits(first)?)..=usize::from(parse_digits(last)?);
    (!range.is_empty()).then_some(range)
}

/// The clauses of [`Shares`]. The lines of a file accumulate.
#[derive(Clone, Copy, Debug)]
pub struct Clauses;

impl Kind<Shares> for Clauses {
    fn read(&self, args: &[&[u8]], current: &Shares, source: Source) -> Result<Shares, ValueError> {
        let text = String::from_utf8_lossy(&args.join(&b' ')).to_ascii_lowercase();
        let words: Vec<&str> = text.split_whitespace().collect();
        let adds = source == Source::LaterLine && !words.is_empty();
        let earlier = if adds { current.clone() } else { Shares::default() };
        let shares = earlier.with(&words).map_err(ValueError::Invalid)?;
        if source == Source::Runtime {
            shares.check().map_err(ValueError::Invalid)?;
        }
        Ok(shares)
    }

    fn show(&self, value: &Shares) -> Vec<u8> {
        value.to_string().into_bytes()
    }

    fn lines(&self, value: &Shares) -> Vec<Vec<u8>> {
        match value.is_empty() {
            true => vec![b"\"\"".to_vec()],
            false => value.clauses().into_iter().map(String::into_bytes).collect(),
        }
    }

    fn describe(&self) -> String {
        "databases or ranges, each followed by options, or `\"\"` for none".to_owned()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        text.parse::<Shares>().map_or_else(|error| error.to_string(), |it| it.to_string())
    }

    #[test]
    fn later_options_override_earlier_ones_and_equal_neighbours_form_a_range() {
        let text = "0-3 LIMIT=40% 1 policy=noeviction limit=20.5% 255 reserve=0% 4 limit=40.0%";
        let expected = "0 limit=40% 1 policy=noeviction limit=20.5% 2-4 limit=40% 255 reserve=0%";
        assert_eq!(shown(text), expected);
        assert_eq!(shown(expected), expected);
        assert_eq!(shown(""), "");
    }

    #[test]
    fn values_at_each_bound_are_accepted() {
        let texts = [
            "0 limit=100%",
            "0 limit=0.1%",
            "0 reserve=20% limit=20%",
            "0 policy=volatile reserve=45% 1-3 reserve=10% limit=90%",
            "0-3 policy=noeviction limit=20% 4 policy=allkeys",
        ];
        texts.iter().for_each(|text| assert_eq!(shown(text), *text));
    }

    #[test]
    fn malformed_or_contradictory_value_is_refused_with_its_cause() {
        let cases = [
            ("limit=20%", "expected a database"),
            ("256 limit=20%", "expected a database"),
            ("3-2 limit=20%", "expected a database"),
            ("+1 limit=20%", "expected a database"),
            ("0", "'0' needs one of"),
            ("0 1 limit=20%", "'0' needs one of"),
            ("0 quota=20%", "'quota' is not one of"),
            ("0 limit=100mb", "must be a percentage"),
            ("0 limit=100.1%", "must be a percentage"),
            ("0 limit=1.25%", "must be a percentage"),
            ("0 limit=-1%", "must be a percentage"),
            ("0 limit=0%", "could store nothing"),
            ("0 policy=allkeys-lru limit=1%", "volatile or allkeys"),
            ("0 reserve=20.1% limit=20%", "a reserve above its limit"),
            ("0 reserve=45.1% 1-3 reserve=10%", "total 75.1%"),
            ("0-255 reserve=100%", "total 25600%"),
        ];
        for (text, cause) in cases {
            assert!(shown(text).contains(cause), "{text}: {}", shown(text));
        }
    }

    #[test]
    fn lines_of_a_file_accumulate_and_are_checked_together() {
        let read = |earlier: &Shares, line: &str| {
            Clauses.read(&[line.as_bytes()], earlier, Source::LaterLine).unwrap()
        };
        let first = read(&Shares::default(), "0 policy=noeviction limit=0%");
        assert!(first.check().is_err());
        let both = read(&first, "0 limit=20%");
        assert_eq!(both.check(), Ok(()));
        assert_eq!(Clauses.lines(&both), [b"0 policy=noeviction limit=20%"]);
        assert!(read(&both, "").is_empty());
    }
}

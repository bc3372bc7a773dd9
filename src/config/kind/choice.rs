//! Enumerated settings, and the macro that declares their keywords.

use super::{Kind, Source, ValueError, single};

/// An enum whose values are keywords of the configuration language.
pub trait Choices: Copy + PartialEq + 'static {
    /// Every value with its keyword, in the order in which the error lists them. A value's own
    /// keyword may be followed by an alias that other servers use.
    const KEYWORDS: &'static [(&'static str, Self)];

    /// The keyword for this value.
    fn keyword(self) -> &'static str {
        let found = Self::KEYWORDS.iter().find(|(_, value)| *value == self);
        found.expect("every value of a choice has a keyword").0
    }
}

/// Declares an enum of keywords: `choices! { /// doc  pub enum Name { Value = "keyword", … } }`.
/// `Value = "keyword" | "another"` adds an alias.
macro_rules! choices {
    ($(
        $(#[doc = $doc:literal])+
        pub enum $name:ident { $(
            $(#[doc = $value_doc:literal])* $value:ident = $keyword:literal $(| $also:literal)*,
        )+ }
    )+) => { $(
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $( $(#[doc = $value_doc])* $value, )+ }

        impl $crate::config::kind::Choices for $name {
            const KEYWORDS: &'static [(&'static str, $name)] = &[$(
                ($keyword, $name::$value),
                $( ($also, $name::$value), )*
            )+];
        }
    )+ };
}

pub(crate) use choices;

/// One keyword of the type's list, ignoring case.
#[derive(Clone, Copy, Debug)]
pub struct Choice;

fn keywords_of<T: Choices>(separator: &str) -> String {
    let own = T::KEYWORDS.iter().filter(|(arg, value)| value.keyword() == *arg);
    own.map(|(arg, _)| *arg).collect::<Vec<_>>().join(separator)
}

impl<T: Choices> Kind<T> for Choice {
    fn read(&self, args: &[&[u8]], _: &T, _: Source) -> Result<T, ValueError> {
        let arg = single(args)?;
        let found = T::KEYWORDS.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(arg));
        found.map(|(_, value)| *value).ok_or_else(|| ValueError::NotOneOf(keywords_of::<T>(", ")))
    }

    fn show(&self, value: &T) -> Vec<u8> {
        value.keyword().as_bytes().to_vec()
    }

    fn describe(&self) -> String {
        format!("one of `{}`", keywords_of::<T>("`, `"))
    }
}

/// One or more keywords of a list, ignoring case. The value is the keywords, separated by spaces.
#[derive(Clone, Copy, Debug)]
pub struct AnyOf(pub &'static [&'static str]);

impl Kind<String> for AnyOf {
    fn read(&self, args: &[&[u8]], _: &String, _: Source) -> Result<String, ValueError> {
        let is = |known: &str, arg: &[u8]| known.as_bytes().eq_ignore_ascii_case(arg);
        let is_known = |arg: &&[u8]| self.0.iter().any(|known| is(known, arg));
        if args.is_empty() || !args.iter().all(is_known) {
            return Err(ValueError::NotOneOf(self.0.join(", ")));
        }
        let given = self.0.iter().filter(|known| args.iter().any(|arg| is(known, arg)));
        Ok(given.copied().collect::<Vec<_>>().join(" "))
    }

    fn show(&self, value: &String) -> Vec<u8> {
        value.clone().into_bytes()
    }

    fn lines(&self, value: &String) -> Vec<Vec<u8>> {
        vec![self.show(value)]
    }

    fn describe(&self) -> String {
        format!("any of `{}`", self.0.join("`, `"))
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}

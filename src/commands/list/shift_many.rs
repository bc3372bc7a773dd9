//! LMOVEM, which moves several elements.

use super::pop::ELEMENT_COUNT;
use super::shift::{DESTINATION, FROM, MOVE, SOURCE, Shift, TO};
use super::{pop_name, popped, pushed, removed};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Plan};
use crate::types::{Collection, End, Kind, List};

const AMOUNTS: &[Arg] = &[Arg::int("count").token("COUNT"), Arg::int("count").token("EXACTLY")];
const ORDERS: &[Arg] = &[Arg::pure_token("obo", "OBO"), Arg::pure_token("bulk", "BULK")];
const OPTIONS: &[Arg] = &[Arg::one_of("amount", AMOUNTS), Arg::one_of("order", ORDERS)];

pub const LMOVEM: Command = Command::new(
    CommandSpec {
        name: "lmovem",
        summary: "Pop several elements from a list, push them to another list and return them",
        since: "8.10.0",
        complexity: "O(N) where N is the number of elements moved",
        arity: Arity::AtLeast(5),
        args: &[SOURCE, DESTINATION, FROM, TO, Arg::block("options", OPTIONS).optional()],
        plan: Plan::ByData,
        differs: "It follows Redis 8.10, but is not tested against that server. The blocking form \
                  BLMOVEM is missing; a Redis primary replicates it as LMOVEM.",
        ..MOVE
    },
    lmovem,
);

fn lmovem(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let shift = Shift::between_ends(args)?;
    let Shift { source, destination, from, to } = &shift;
    let Options { count, is_exact, keeps_order } = Options::read(args)?;
    let limits = cx.limits();
    let is_same_key = source.bytes == destination.bytes;
    let there = cx.db.kind(destination);
    let len_min = if is_exact { count } else { 1 };
    let Some(mut list) = cx.db.get_mut::<List>(source)?.filter(|it| it.len() >= len_min) else {
        return Ok(Reply::NilArray);
    };
    if there.is_some_and(|kind| kind != Kind::List) {
        return Err(CmdError::WrongType);
    }
    let mut elements = Vec::new();
    list.take(*from, count, &limits, |it| {
        elements.push(it.text(&mut itoa::Buffer::new()).to_vec())
    });
    let takes_all = list.is_empty();
    if keeps_order && from == to {
        elements.reverse();
    }
    let push = |list: &mut List| elements.iter().for_each(|it| list.push(*to, it, &limits));
    if is_same_key {
        push(&mut list);
        drop(list);
        removed(cx, source, popped(*from), (elements.len(), false));
        cx.changed_by(destination, pushed(*to), 0);
    } else {
        drop(list);
        push(&mut *cx.db.get_or_create::<List>(destination)?);
        cx.changed_by(destination, pushed(*to), 0);
        removed(cx, source, popped(*from), (elements.len(), takes_all));
    }
    propagate(cx, &shift, &elements, takes_all);
    if *to == End::Front {
        elements.reverse();
    }
    cx.out.array(elements.len());
    for element in &elements {
        cx.out.bulk(element);
    }
    Ok(Reply::Written)
}

/// Propagates the move as a pop and a push of `elements`, which Redis 7.0 has.
fn propagate(cx: &mut Ctx<'_>, shift: &Shift<'_>, elements: &[Vec<u8>], takes_all: bool) {
    let (name, other_end) = match shift.to {
        End::Front => (b"LPUSH", End::Back),
        End::Back => (b"RPUSH", End::Front),
    };
    let mut push = vec![name.as_slice(), shift.destination.bytes];
    push.extend(elements.iter().map(Vec::as_slice));
    let count = elements.len().to_string();
    if takes_all && shift.source.bytes == shift.destination.bytes {
        // Popping first would delete the key, and with it the TTL.
        cx.propagate(&push);
        cx.propagate(&[pop_name(other_end), shift.source.bytes, count.as_bytes()]);
    } else {
        cx.propagate(&[pop_name(shift.from), shift.source.bytes, count.as_bytes()]);
        cx.propagate(&push);
    }
}

/// The options of LMOVEM.
struct Options {
    count: usize,
    /// EXACTLY: a shorter source stays unchanged.
    is_exact: bool,
    /// BULK: the elements keep their order. With OBO, they are pushed in the order of their pops.
    keeps_order: bool,
}

impl Options {
    fn read(args: &mut Args<'_>) -> CmdResult<Options> {
        match args.left() {
            0 => return Ok(Options { count: 1, is_exact: false, keeps_order: false }),
            3 => {}
            _ => return Err(CmdError::Syntax),
        }
        let is_exact = match args.token().ok_or(CmdError::Syntax)?.upper() {
            b"COUNT" => false,
            b"EXACTLY" => true,
            _ => return Err(CmdError::Syntax),
        };
        let count = args.int().ok().and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|count| *count > 0).ok_or(ELEMENT_COUNT)?;
        let keeps_order = match args.token().ok_or(CmdError::Syntax)?.upper() {
            b"OBO" => false,
            b"BULK" => true,
            _ => return Err(CmdError::Syntax),
        };
        Ok(Options { count, is_exact, keeps_order })
    }
}

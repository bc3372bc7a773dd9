//! Shared parts of the geo search commands: option parsing, and replying with or storing the
//! results.

use super::place::{put_distance, put_point};
use super::{metres_per, shape};
use crate::base::float::parse_double;
use crate::commands::zset::store;
use crate::commands::{Args, Ctx, Reply, bulk_value};
use crate::keyspace::Key;
use crate::spec::{CmdError, CmdResult, Event};
use crate::types::Zset;
use crate::types::geo::{Point, Polygon, Shape};
use crate::types::zset::Elements;

const NO_MEMBER: CmdError = CmdError::text("ERR could not decode requested zset member");
const NOT_A_COUNT: CmdError = CmdError::text("ERR COUNT must be > 0");
const ANY_OF_ALL: CmdError = CmdError::text("ERR the ANY argument requires COUNT argument");

/// The command variant, which determines the valid options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// GEOSEARCH: centre and shape are options.
    Search,
    /// GEOSEARCHSTORE: as GEOSEARCH, plus STOREDIST.
    SearchStore,
    /// GEORADIUS: STORE and STOREDIST.
    Radius,
    RadiusReadOnly,
}

impl Form {
    fn is_search(self) -> bool {
        matches!(self, Form::Search | Form::SearchStore)
    }
}

/// A fully parsed search.
#[derive(Default)]
pub struct Request<'a> {
    centre: Option<Point>,
    /// How the centre was given. Set even if it is a member of a missing key.
    centred: Option<Centred>,
    /// The shape, and the metres per unit that it was given in.
    shape: Option<(Shape, f64)>,
    descending: Option<bool>,
    /// COUNT: the maximum number of results, or 0 for no limit.
    count: usize,
    any: bool,
    coordinates: bool,
    distances: bool,
    hashes: bool,
    pub destination: Option<&'a [u8]>,
    store_distances: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Centred {
    Member,
    Point,
    /// The centre is derived from the shape.
    Shape,
}

/// Reads a longitude and a latitude.
///
/// # Errors
/// If they are not numbers or are out of range.
pub fn read_point(args: &mut Args<'_>) -> CmdResult<Point> {
    let mut read = || parse_double(args.bytes()?).ok_or(CmdError::NotFloat);
    let (longitude, latitude) = (read()?, read()?);
    Point::new(longitude, latitude).ok_or_else(|| {
        CmdError::owned(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"))
    })
}

/// Reads a radius and its unit.
///
/// # Errors
/// If the radius is not a number or is negative, or the unit is unknown.
pub fn read_circle(args: &mut Args<'_>) -> CmdResult<(Shape, f64)> {
    const NOT_A_RADIUS: CmdError = CmdError::text("ERR need numeric radius");
    const NEGATIVE: CmdError = CmdError::text("ERR radius cannot be negative");
    let radius = parse_double(args.bytes()?).ok_or(NOT_A_RADIUS)?;
    if radius < 0.0 {
        return Err(NEGATIVE);
    }
    let metres = metres_per(args.bytes()?)?;
    Ok((Shape::Circle { radius: radius * metres }, metres))
}

fn read_box(args: &mut Args<'_>) -> CmdResult<(Shape, f64)> {
    const NOT_A_WIDTH: CmdError = CmdError::text("ERR need numeric width");
    const NOT_A_HEIGHT: CmdError = CmdError::text("ERR need numeric height");
    const NEGATIVE: CmdError = CmdError::text("ERR height or width cannot be negative");
    let width = parse_double(args.bytes()?).ok_or(NOT_A_WIDTH)?;
    let height = parse_double(args.bytes()?).ok_or(NOT_A_HEIGHT)?;
    if width < 0.0 || height < 0.0 {
        return Err(NEGATIVE);
    }
    let metres = metres_per(args.bytes()?)?;
    Ok((Shape::Box { width: width * metres, height: height * metres }, metres))
}

/// Reads a vertex count and the vertices.
fn read_polygon(args: &mut Args<'_>) -> CmdResult<Polygon> {
    const NOT_A_COUNT: CmdError = CmdError::text("ERR invalid number of vertices");
    const TOO_FEW: CmdError =
        CmdError::text("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");
    let count = args.int().ok().and_then(|count| i32::try_from(count).ok()).ok_or(NOT_A_COUNT)?;
    let count = usize::try_from(count).ok().filter(|&count| count <= args.left() / 2);
    let corners: CmdResult<Vec<Point>> =
        (0..count.ok_or(TOO_FEW)?).map(|_| read_point(args)).collect();
    Polygon::new(corners?).ok_or(TOO_FEW)
}

/// The position of a member, or `None` if the key does not exist.
///
/// # Errors
/// If the key has no such member.
pub fn member_place(cx: &mut Ctx<'_>, key: &Key<'_>, member: &[u8]) -> CmdResult<Option<Point>> {
    match cx.db.view::<Zset>(key)? {
        None => Ok(None),
        Some(zset) => Ok(Some(Point::of_member(zset.score(member).ok_or(NO_MEMBER)?))),
    }
}

impl<'a> Request<'a> {
    /// A search around `centre`, which is `None` if the key does not exist.
    pub fn around(centre: Option<Point>, shape: Option<(Shape, f64)>) -> Request<'a> {
        Request { centre, shape, ..Request::default() }
    }

    /// Reads all arguments that are left.
    pub fn read_options(
        &mut self,
        cx: &mut Ctx<'_>,
        args: &mut Args<'a>,
        key: &Key<'_>,
        form: Form,
    ) -> CmdResult<()> {
        while let Some(token) = args.token() {
            match token.upper() {
                b"WITHDIST" => self.distances = true,
                b"WITHHASH" => self.hashes = true,
                b"WITHCOORD" => self.coordinates = true,
                b"ANY" => self.any = true,
                b"ASC" => self.descending = Some(false),
                b"DESC" => self.descending = Some(true),
                b"COUNT" if args.left() >= 1 => {
                    let count = usize::try_from(args.int()?).ok().filter(|&count| count > 0);
                    self.count = count.ok_or(NOT_A_COUNT)?;
                }
                b"STORE" if form == Form::Radius && args.left() >= 1 => {
                    self.destination = Some(args.bytes()?);
                    self.store_distances = false;
                }
                b"STOREDIST" if form == Form::Radius && args.left() >= 1 => {
                    self.destination = Some(args.bytes()?);
                    self.store_distances = true;
                }
                b"STOREDIST" if form == Form::SearchStore => self.store_distances = true,
                arg if form.is_search() => self.read_area(cx, args, key, arg)?,
                _ => return Err(CmdError::Syntax),
            }
        }
        self.check(args, form)
    }

    /// Reads an option that defines the centre or the shape.
    fn read_area(
        &mut self,
        cx: &mut Ctx<'_>,
        args: &mut Args<'a>,
        key: &Key<'_>,
        arg: &[u8],
    ) -> CmdResult<()> {
        let left = args.left();
        let shape = self.shape.as_ref().map(|(shape, _)| shape);
        let is_free = |how| self.centred.is_none_or(|other| other == how);
        match arg {
            b"FROMMEMBER" if left >= 1 && is_free(Centred::Member) => {
                self.centre = member_place(cx, key, args.bytes()?)?;
                self.centred = Some(Centred::Member);
            }
            b"FROMLONLAT" if left >= 2 && is_free(Centred::Point) => {
                self.centre = Some(read_point(args)?);
                self.centred = Some(Centred::Point);
            }
            b"BYRADIUS" if left >= 2 && matches!(shape, None | Some(Shape::Circle { .. })) => {
                self.shape = Some(read_circle(args)?);
            }
            b"BYBOX" if left >= 3 && matches!(shape, None | Some(Shape::Box { .. })) => {
                self.shape = Some(read_box(args)?);
            }
            b"BYPOLYGON" if left >= 1 && is_free(Centred::Shape) && self.may_be_polygon() => {
                let area = read_polygon(args)?;
                self.centre = Some(area.middle());
                self.centred = Some(Centred::Shape);
                self.shape = Some((Shape::Polygon(area), 1.0));
            }
            _ => return Err(CmdError::Syntax),
        }
        Ok(())
    }

    fn may_be_polygon(&self) -> bool {
        matches!(self.shape, None | Some((Shape::Polygon(_), _)))
    }

    /// Validates the combination of options.
    fn check(&self, args: &Args<'_>, form: Form) -> CmdResult<()> {
        let stored = form == Form::SearchStore || self.destination.is_some();
        if stored && (self.distances || self.hashes || self.coordinates) {
            let what = match form {
                Form::SearchStore => "GEOSEARCHSTORE",
                _ => "STORE option in GEORADIUS",
            };
            return Err(CmdError::owned(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        let one_of = |what: &str| {
            let text = format!("ERR exactly one of {what} can be specified for ");
            CmdError::echoing(&[text.as_bytes(), args.request().arg(0)])
        };
        if form.is_search() && self.centred.is_none() {
            return Err(one_of("FROMMEMBER or FROMLONLAT"));
        }
        if form.is_search() && self.shape.is_none() {
            return Err(one_of("BYRADIUS and BYBOX"));
        }
        if self.any && self.count == 0 {
            return Err(ANY_OF_ALL);
        }
        Ok(())
    }

    /// Runs the search and returns the results in the requested order.
    fn find<'z>(&self, zset: &'z Zset) -> Vec<shape::Found<'z>> {
        let Some((centre, (area, metres))) = self.centre.zip(self.shape.as_ref()) else {
            return Vec::new();
        };
        let limit = if self.any { self.count } else { usize::MAX };
        let mut found = shape::find(zset, centre, area, limit);
        // COUNT without ANY implies ascending order, so that the nearest members are returned.
        let by_default = (self.count > 0 && !self.any).then_some(false);
        if let Some(descending) = self.descending.or(by_default) {
            shape::sort(&mut found, descending);
        }
        if self.count > 0 {
            found.truncate(self.count);
        }
        found.iter_mut().for_each(|one| one.distance /= metres);
        found
    }

    /// Runs the search and writes the results.
    pub fn answer(&self, cx: &mut Ctx<'_>, key: &Key<'_>) -> CmdResult<Reply> {
        let Some(zset) = cx.db.view::<Zset>(key)? else {
            return Ok(Reply::EmptyArray);
        };
        let found = self.find(zset);
        let extras =
            [self.distances, self.hashes, self.coordinates].into_iter().filter(|&one| one).count();
        cx.out.array(found.len());
        for shape::Found { member, score, distance } in found {
            if extras > 0 {
                cx.out.array(extras + 1);
            }
            bulk_value(cx.out, member);
            if self.distances {
                put_distance(cx.out, distance);
            }
            if self.hashes {
                cx.out.int(score as i64);
            }
            if self.coordinates {
                put_point(cx.out, Point::of_member(score));
            }
        }
        Ok(Reply::Written)
    }

    /// Runs the search, overwrites `target` with the results, and replies with their number.
    pub fn store(
        &self,
        cx: &mut Ctx<'_>,
        key: &Key<'_>,
        target: &Key<'_>,
        event: Event,
    ) -> CmdResult<Reply> {
        let limits = cx.limits();
        let is_newer = matches!(self.shape, Some((Shape::Polygon(_), _)));
        let mut result = Elements::default();
        let mut members: Vec<Vec<u8>> = Vec::new();
        if let Some(zset) = cx.db.view::<Zset>(key)? {
            let mut digits = itoa::Buffer::new();
            for shape::Found { member, score, distance } in self.find(zset) {
                let score = if self.store_distances { distance } else { score };
                let member = member.text(&mut digits);
                result.push(member, score);
                if is_newer {
                    members.extend([score.to_string().into(), member.to_vec()]);
                }
            }
        }
        let reply = store::put(cx, target, result.into_zset(&limits), event, true)?;
        if is_newer {
            propagate(cx, target, &members);
        }
        Ok(reply)
    }
}

/// Propagates the result of a search that older Redis versions do not support. `members` alternates
/// scores and members.
fn propagate(cx: &mut Ctx<'_>, target: &Key<'_>, members: &[Vec<u8>]) {
    cx.propagate(&[b"DEL", target.bytes]);
    if !members.is_empty() {
        let head: [&[u8]; 2] = [b"ZADD", target.bytes];
        let args: Vec<&[u8]> = head.into_iter().chain(members.iter().map(|arg| &**arg)).collect();
        cx.propagate(&args);
    }
}

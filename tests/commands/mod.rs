//! In-process command tests, for behaviour that the differential test cannot show.

mod costs;
mod dumps;
mod hashes;
mod keys;
mod runner;

//! L4: the persistence formats, RDB and AOF. The code here opens no file or socket and reads no
//! clock.

pub mod aof;
pub mod rdb;

//! What several fuzz targets share.

pub mod seeds;
pub mod values;

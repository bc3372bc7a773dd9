//! The macros that derive the `Settings` struct, its defaults and `TABLE` from the declarations.
//!
//! Each file in `table/` is a page: a macro that hands its entries to [`collect!`] together with
//! those of the pages before it. The last page's call ends in [`declare!`], which sees every entry
//! at once, so that `Settings` is one plain struct although its declaration is spread over files by
//! theme.
//!
//! An entry reads
//!
//! ```text
//! /// What it does.
//! field as "directive" also "older-name": Type = default, Kind, AtRuntime + FLAG;
//! ```
//!
//! `as` is only needed when the directive is not the field with dashes. The kind says how the value
//! is read, bounded and printed (`kind/`); the flags are those of `ConfigFlags`. A final
//! `=> function` adapts the row, for a setting that is stored in more than its own field.

/// Appends one page's entries to those collected so far, and invokes the next page.
macro_rules! collect {
    ({ $($done:tt)* } [] $section:literal $entries:tt) => {
        $crate::config::declare::declare! { $($done)* $section $entries }
    };
    ({ $($done:tt)* } [$next:ident $($later:ident)*] $section:literal $entries:tt) => {
        $crate::config::table::$next! { { $($done)* $section $entries } [$($later)*] }
    };
}

/// Makes `Settings`, its `Default` and `TABLE` from all entries.
macro_rules! declare {
    ($($section:literal { $(
        $(#[doc = $doc:literal])+
        $field:ident $(as $name:literal)? $(also $alias:literal)* :
            $type:ty = $default:expr, $kind:expr, $when:ident $(+ $flag:ident)*
            $(=> $adapt:path)?;
    )* })*) => {
        /// An immutable snapshot of all settings. A change creates a new snapshot.
        #[derive(Clone, PartialEq)]
        pub struct Settings {
            $($( $(#[doc = $doc])+ pub $field: $type, )*)*
            /// The values from which a relative `maxmemory` is computed.
            pub memory_base: $crate::config::MemoryBase,
        }

        impl Default for Settings {
            fn default() -> Settings {
                Settings { $($( $field: $default, )*)* memory_base: Default::default() }
            }
        }

        /// All settings in the order of the reference page.
        pub static TABLE: &[Setting] = &[$($( $($adapt)?(Setting {
            spec: ConfigSpec {
                name: $crate::config::declare::directive!($field $($name)?),
                aliases: &[$($alias),*],
                section: $section,
                doc: &[$($doc),+],
                when: When::$when,
                flags: ConfigFlags::empty()$(.union(ConfigFlags::$flag))*,
            },
            show: |settings| $kind.show(&settings.$field),
            lines: |settings| $kind.lines(&settings.$field),
            read: |settings, args, source| {
                $kind.update(args, &mut settings.$field, source)
            },
            describe: || Kind::<$type>::describe(&$kind),
            takes_many_args: || Kind::<$type>::takes_many_args(&$kind),
        }), )*)*];
    };
}

/// The directive of a field: its name with dashes, unless it is given.
macro_rules! directive {
    ($field:ident) => {{
        const DASHED: [u8; stringify!($field).len()] =
            $crate::config::declare::dashed(stringify!($field));
        match std::str::from_utf8(&DASHED) {
            Ok(name) => name,
            Err(_) => panic!("a field's name is ASCII"),
        }
    }};
    ($field:ident $name:literal) => {
        $name
    };
}

/// `field_name` as `field-name`.
pub(super) const fn dashed<const LEN: usize>(field: &str) -> [u8; LEN] {
    let mut out = [0; LEN];
    let mut at = 0;
    while at < LEN {
        let byte = field.as_bytes()[at];
        out[at] = if byte == b'_' { b'-' } else { byte };
        at += 1;
    }
    out
}

pub(super) use {collect, declare, directive};

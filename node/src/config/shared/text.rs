//! One spelling for each value of a shared setting. Nodes compare and store these texts, so they must not change.

use std::{collections::BTreeSet, time::Duration};

use protocol::{ByteSize, limits::Bounds};
use whisp_sandbox::Ipv4Subnet;

use crate::config::StoreLevel;

const DURATION_UNITS: &[(&str, u64)] = &[("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];
const SIZE_UNITS: &[(&str, u64)] = &[("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10), ("B", 1)];

pub(super) trait SettingText: Sized {
    fn show(&self) -> String;
    fn read(text: &str) -> Option<Self>;
}

macro_rules! as_displayed {
    ($($type:ty),*) => {$(
        impl SettingText for $type {
            fn show(&self) -> String {
                self.to_string()
            }

            fn read(text: &str) -> Option<Self> {
                text.parse().ok()
            }
        }
    )*};
}

as_displayed!(bool, u8, u32, u64, usize, f64, String, Ipv4Subnet);

impl SettingText for Duration {
    fn show(&self) -> String {
        with_unit(u64::try_from(self.as_millis()).unwrap_or(u64::MAX), DURATION_UNITS)
    }

    fn read(text: &str) -> Option<Self> {
        without_unit(text, DURATION_UNITS).map(Self::from_millis)
    }
}

impl SettingText for ByteSize {
    fn show(&self) -> String {
        with_unit(self.bytes(), SIZE_UNITS)
    }

    fn read(text: &str) -> Option<Self> {
        without_unit(text, SIZE_UNITS).map(Self)
    }
}

impl SettingText for Bounds {
    fn show(&self) -> String {
        format!("{} to {} (standard {})", self.min, self.max, self.standard)
    }

    fn read(text: &str) -> Option<Self> {
        let mut numbers = text.split([' ', ')']).filter_map(|word| word.parse().ok());
        Some(Self { min: numbers.next()?, max: numbers.next()?, standard: numbers.next()? })
    }
}

impl SettingText for StoreLevel {
    fn show(&self) -> String {
        let name = match self {
            Self::StoreAlways => "STORE_ALWAYS",
            Self::StoreFailures => "STORE_FAILURES",
            Self::StoreFailuresNotApplicationErrors => "STORE_FAILURES_NOT_APPLICATION_ERRORS",
        };
        name.to_owned()
    }

    fn read(text: &str) -> Option<Self> {
        serde_json::from_value(text.into()).ok()
    }
}

impl SettingText for Option<String> {
    fn show(&self) -> String {
        self.clone().unwrap_or_default()
    }

    fn read(text: &str) -> Option<Self> {
        Some((!text.is_empty()).then(|| text.to_owned()))
    }
}

/// The order of the items does not matter.
impl<T: SettingText> SettingText for Vec<T> {
    fn show(&self) -> String {
        serde_json::json!(self.iter().map(T::show).collect::<BTreeSet<_>>()).to_string()
    }

    fn read(text: &str) -> Option<Self> {
        serde_json::from_str::<Vec<String>>(text).ok()?.iter().map(|item| T::read(item)).collect()
    }
}

fn with_unit(number: u64, units: &[(&str, u64)]) -> String {
    let largest = units.iter().find(|(_, factor)| number.is_multiple_of(*factor));
    largest.map(|(unit, factor)| format!("{}{unit}", number / factor)).unwrap_or_default()
}

fn without_unit(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    units.iter().find_map(|(unit, factor)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(*factor))
}

/// `value` without its order and layout. Empty if it turns nothing on.
pub(super) fn canonical(value: &toml::Value) -> String {
    let parts: BTreeSet<String> = match value {
        toml::Value::Boolean(false) => return String::new(),
        toml::Value::String(text) => return text.trim().to_owned(),
        toml::Value::Array(items) => items.iter().map(canonical).collect(),
        toml::Value::Table(table) => {
            let entries = table.iter().map(|(key, value)| (key, canonical(value)));
            entries.filter(|(_, text)| !text.is_empty()).map(|(key, text)| format!("{key}={text}")).collect()
        }
        scalar => return scalar.to_string(),
    };
    parts.iter().map(|part| format!("({part})")).collect()
}

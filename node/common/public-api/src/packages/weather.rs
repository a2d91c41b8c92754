//! `weather`: forecasts.

use super::{BuiltinPackage, Credential::Secret, Destination::Server, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "weather",
    parameters: &[
        Parameter::optional("baseUrl", "An Open-Meteo server; https://api.open-meteo.com by default")
            .bind_time()
            .destination(Server),
        Parameter::optional("apiKey", "The key of a commercial plan").bind_time().credential(Secret),
    ],
    source: None,
};

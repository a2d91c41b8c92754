//! `weather`: forecasts from Open-Meteo, with the parameters of OpenWhisk's action.

use serde_json::Value;
use whisp_public_api::packages::weather as declared;

use crate::{
    definition::{Action, Call, Failure, Outcome, Package, Parameter, Run},
    http,
};

const DEFAULT_BASE_URL: &str = "https://api.open-meteo.com";
const INSTANT: &str = "temperature_2m,apparent_temperature,relative_humidity_2m,precipitation,weather_code,\
                       wind_speed_10m,wind_direction_10m";
const DAILY: &str = "weather_code,temperature_2m_max,temperature_2m_min,precipitation_sum,\
                     precipitation_probability_max,wind_speed_10m_max,sunrise,sunset";

type Query = &'static [(&'static str, &'static str)];

/// The values of `timePeriod`. The first is the default.
const PERIODS: [(&str, Query); 4] = [
    ("10day", &[("daily", DAILY), ("forecast_days", "10")]),
    ("48hour", &[("hourly", INSTANT), ("forecast_hours", "48")]),
    ("current", &[("current", INSTANT)]),
    ("timeseries", &[("hourly", INSTANT), ("past_hours", "24"), ("forecast_hours", "1")]),
];
/// The values of `units`: metric, English and the UK's hybrid. The first is the default.
const UNITS: [(&str, Query); 3] = [
    ("m", &[]),
    ("e", &[("temperature_unit", "fahrenheit"), ("wind_speed_unit", "mph"), ("precipitation_unit", "inch")]),
    ("h", &[("wind_speed_unit", "mph")]),
];

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Weather forecasts from Open-Meteo",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "forecast",
        description: "Returns Open-Meteo's forecast for a place",
        parameters: &[
            Parameter::required("latitude", "Degrees north, -90 to 90"),
            Parameter::required("longitude", "Degrees east, -180 to 180"),
            Parameter::optional("timePeriod", "10day (default), 48hour, current, or timeseries for the last 24 hours"),
            Parameter::optional("units", "m for metric (default), e for US customary, or h for metric with mph"),
        ],
        sample_input: r#"{"latitude": 52.52, "longitude": 13.41, "timePeriod": "current"}"#,
        sample_output: r#"{"timezone": "Europe/Berlin", "current": {"time": "2026-01-31T09:30", "temperature_2m": 2.4}}"#,
        run: Run::Function(|call| Box::pin(forecast(call))),
    }],
};

async fn forecast(call: Call) -> Outcome {
    let mut url = http::url("baseUrl", call.text("baseUrl")?.unwrap_or(DEFAULT_BASE_URL))?;
    http::append(&mut url, ["v1", "forecast"]);
    url.query_pairs_mut()
        .append_pair("latitude", &degrees(&call, "latitude", 90.0)?)
        .append_pair("longitude", &degrees(&call, "longitude", 180.0)?)
        .append_pair("timezone", "auto")
        .extend_pairs(choice(&call, "timePeriod", &PERIODS)?)
        .extend_pairs(choice(&call, "units", &UNITS)?)
        .extend_pairs(call.text("apiKey")?.map(|key| ("apikey", key)));
    let response = http::send(http::client()?.get(url)).await?;
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    if response.status.is_success() && body.is_object() && body.get("error").is_none() {
        return Ok(body);
    }
    let reason = body["reason"].as_str().map_or_else(|| response.excerpt(), str::to_owned);
    Err(format!("The weather service sent no forecast (status {}): {reason}", response.status.as_u16()).into())
}

/// A number, or a string that holds one, from `-limit` to `limit`.
fn degrees(call: &Call, name: &str, limit: f64) -> Result<String, Failure> {
    let degrees = call.displayed(name).and_then(|text| text.trim().parse::<f64>().ok());
    let degrees = degrees.filter(|degrees| degrees.abs() <= limit).map(|degrees| degrees.to_string());
    degrees.ok_or_else(|| format!("The parameter '{name}' must be a number from -{limit} to {limit}.").into())
}

fn choice(call: &Call, name: &str, choices: &[(&str, Query)]) -> Result<Query, Failure> {
    let chosen = call.text(name)?;
    let found = choices.iter().find(|(value, _)| chosen.is_none_or(|chosen| chosen == *value));
    found.map(|(_, query)| *query).ok_or_else(|| {
        let values: Vec<&str> = choices.iter().map(|(value, _)| *value).collect();
        format!("The parameter '{name}' must be one of {}.", values.join(", ")).into()
    })
}

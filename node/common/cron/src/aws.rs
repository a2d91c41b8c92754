//! Recognizes the schedules of AWS EventBridge. Their six fields end with a year, whereas ours begin with seconds, so
//! mending one field at a time would turn a daily job into an hourly one.

/// The cause and remedy, if `text` has that form. No valid pattern has.
pub(super) fn refusal(text: &str) -> Option<String> {
    let text = text.trim();
    if text.starts_with("rate(") {
        return Some("rate(...) is AWS's form. Write a pattern, such as */5 * * * * for every five minutes".to_owned());
    }
    let wrapped = text.strip_prefix("cron(").and_then(|rest| rest.strip_suffix(')'));
    let fields: Vec<&str> = wrapped.unwrap_or(text).split_whitespace().collect();
    let [minute, hour, day, month, weekday, _year] = fields[..] else { return None };
    if wrapped.is_none() && day != "?" && weekday != "?" {
        return None;
    }
    let cause = "it has AWS's form, which ends with a year, but six fields begin with the seconds here";
    if [month, weekday].iter().any(|field| field.contains(|c: char| c.is_ascii_digit())) {
        return Some(format!(
            "{cause}. Write the first five, with * for ?, and with names for months and weekdays (AWS's 1 is jan or sun)"
        ));
    }
    let pattern = [minute, hour, day, month, weekday].join(" ").replace('?', "*");
    Some(format!("{cause}. Write {}", crate::shorten(&pattern)))
}

#[cfg(test)]
mod tests {
    use crate::{CronDialect, Pattern};

    #[test]
    fn the_remedy_keeps_the_meaning() {
        for (pattern, remedy) in [
            ("cron(5 5 * * ? *)", "Write 5 5 * * *"),
            ("0 18 ? * MON-FRI *", "Write 0 18 * * MON-FRI"),
            ("0 18 ? * 2 *", "(AWS's 1 is jan or sun)"),
            ("rate(1 day)", "every five minutes"),
        ] {
            let error = Pattern::compile(pattern, CronDialect::Standard, None).err().unwrap();
            assert!(error.ends_with(remedy), "{error}");
        }
    }
}

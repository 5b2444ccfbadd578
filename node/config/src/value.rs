//! Converts one value, from any source, to the type of its setting.

use crate::error::ValueError;
use crate::log_filter;
use crate::units::Unit;
use toml::Value;

/// Converts `given` to the type of `default`. Adds to `warnings` if the value is accepted but doubtful.
pub(crate) fn convert(
    key: &str,
    default: &Value,
    given: &Value,
    warnings: &mut Vec<String>,
) -> Result<Value, ValueError> {
    let is_choice = matches!(key, "tls-auth-clients" | "enable-debug-command");
    let is_list = matches!(key, "cluster" | "join" | "bind" | "admin-bind");
    let text = match given {
        Value::String(text) => text.clone(),
        Value::Integer(number) if !default.is_str() => number.to_string(),
        Value::Boolean(on) if default.is_bool() || is_choice => on.to_string(),
        Value::Array(items) if is_list && items.iter().all(Value::is_str) => {
            items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
        }
        _ => return Err(ValueError::WrongType { expected: default.type_str(), found: given.type_str() }),
    };
    Ok(match key {
        // An unset variable in a template must not turn it on.
        "replace" if text.trim().is_empty() => false.into(),
        _ if default.is_bool() => boolean(&text, warnings)?.into(),
        _ if default.is_integer() => number(key, &text, warnings)?.into(),
        _ if is_choice => match parse_bool(&text) {
            Some(true) => "yes".into(),
            Some(false) => "no".into(),
            None => text.trim().to_ascii_lowercase().into(),
        },
        "durability" => text.trim().to_ascii_lowercase().into(),
        "log" => log_filter::normalize(&text, warnings)?.into(),
        "name" | "zone" | "advertise" | "bind" | "admin-bind" | "notify-keyspace-events" => {
            text.trim().into()
        }
        // Passwords and paths are taken as they are.
        _ => text.into(),
    })
}

/// Parses the usual spellings of a boolean.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

fn boolean(text: &str, warnings: &mut Vec<String>) -> Result<bool, ValueError> {
    if text.is_empty() {
        warnings.push("an empty value means true; write true or false".to_owned());
        return Ok(true);
    }
    parse_bool(text).ok_or_else(|| ValueError::NotBoolean(text.to_owned()))
}

fn number(key: &str, text: &str, warnings: &mut Vec<String>) -> Result<i64, ValueError> {
    let unit = Unit::of(key);
    let mismatch = ValueError::NotNumber { expected: unit.expected(), found: text.to_owned() };
    match (unit.parse(text), Unit::Bytes.parse(text)) {
        (Some(value), _) if value < 0 && key != "slowlog-log-slower-than" => {
            Err(ValueError::Negative(text.to_owned()))
        }
        (Some(value), _) => Ok(value),
        // Version 0.1.0 accepts a size suffix on every whole number, and such settings must still start.
        (None, Some(value)) if !text.trim().contains(['.', '-', ' ']) => {
            warnings.push(format!("{mismatch}; using {value}"));
            Ok(value)
        }
        (None, _) => Err(mismatch),
    }
}

/// The items of a list separated by commas, semicolons or white space.
pub(crate) fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(|c: char| c == ',' || c == ';' || c.is_whitespace()).filter(|item| !item.is_empty())
}

//! Generates Avro schemas and payloads.

use serde_json::{Value, json};

use super::{Choices, PAYLOADS_PER_SCHEMA, zigzag};

const FIELDS: [&str; 6] = ["a", "b", "string", "map", "null", "N0"];
const KEYS: [&str; 8] = ["a", "b", "@type", "@base64", "string", "map", "N0", "\""];
const TEXTS: [&str; 9] = ["", "A", "NaN", "5", "2026-01-31", "ÿ\0", "€\"", "N0", "N1"];

pub(super) fn generate(choices: &mut Choices) -> (String, Vec<Vec<u8>>) {
    let mut generator = Generator {
        choices,
        named: Vec::new(),
    };
    let schema = match generator.choices.below(2) {
        0 => generator.union(3),
        _ => generator.single(3),
    };
    let payloads = (0..PAYLOADS_PER_SCHEMA).map(|_| generator.value(&schema, 0));
    (schema.to_string(), payloads.collect())
}

struct Generator<'a> {
    choices: &'a mut Choices,
    /// The definition of each named type. The name of the first is `N0`.
    named: Vec<Value>,
}

impl Generator<'_> {
    fn schema(&mut self, levels: usize) -> Value {
        match self.choices.below(3) {
            2 => self.union(levels),
            _ => self.single(levels),
        }
    }

    fn union(&mut self, levels: usize) -> Value {
        let label = |branch: &Value| branch.get("name").unwrap_or(&branch["type"]).clone();
        let mut branches: Vec<Value> = Vec::new();
        for _ in 0..=self.choices.below(4) {
            let defined = self.named.len();
            let branch = self.single(levels);
            if branches.iter().any(|other| label(other) == label(&branch)) {
                self.named.truncate(defined);
            } else {
                branches.push(branch);
            }
        }
        branches.into()
    }

    fn single(&mut self, levels: usize) -> Value {
        let logical = |base: &str, name: &str| json!({"type": base, "logicalType": name});
        match self.choices.below(if levels == 0 { 8 } else { 15 }) {
            0..4 => {
                let all = [
                    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
                ];
                json!({"type": self.choices.pick(&all)})
            }
            4 => self.choices.pick(&[
                logical("int", "date"),
                logical("int", "time-millis"),
                logical("long", "timestamp-micros"),
                logical("long", "local-timestamp-nanos"),
                logical("string", "uuid"),
                logical("bytes", "big-decimal"),
                json!({
                    "type": "bytes",
                    "connect.name": "org.apache.kafka.connect.data.Decimal",
                    "connect.parameters": {"scale": "-3"},
                }),
            ]),
            5 => {
                let (precision, scale) =
                    self.choices.pick(&[(4, 0), (9, 2), (65, 30), (2000, 1500)]);
                let mut decimal = logical("bytes", "decimal");
                decimal["precision"] = precision.into();
                decimal["scale"] = scale.into();
                if self.choices.below(2) == 0 {
                    return decimal;
                }
                decimal["type"] = "fixed".into();
                decimal["size"] = self.choices.pick(&[2, 28]).into();
                self.define(|_, _| decimal)
            }
            6 => self.define(|_, _| json!({"type": "enum", "symbols": ["A", "NaN"]})),
            7 => {
                let (size, name) =
                    self.choices
                        .pick(&[(1, "other"), (12, "duration"), (16, "uuid")]);
                self.define(|_, _| json!({"type": "fixed", "size": size, "logicalType": name}))
            }
            8 => json!({"type": "array", "items": self.schema(levels - 1)}),
            9 | 10 => json!({"type": "map", "values": self.schema(levels - 1)}),
            _ => self.define(|generator, name| generator.record(name, levels - 1)),
        }
    }

    fn record(&mut self, name: &str, levels: usize) -> Value {
        let first = self.choices.pick(&[0, 0, 0, 0, 1, 2, 3, 4, 5]);
        let mut fields = Vec::new();
        for field in FIELDS.iter().skip(first).take(self.choices.below(3)) {
            fields.push(match self.choices.below(6) {
                0 | 1 => json!({"name": field, "type": {"type": "long"}, "default": 5}),
                2 => json!({"name": field, "type": [{"type": "null"}, name], "default": null}),
                _ => json!({"name": field, "type": self.schema(levels)}),
            });
        }
        json!({"type": "record", "fields": fields})
    }

    fn define(&mut self, build: impl FnOnce(&mut Self, &str) -> Value) -> Value {
        let index = self.named.len();
        let name = format!("N{index}");
        self.named.push(Value::Null);
        self.named[index] = build(self, &name);
        self.named[index]["name"] = name.into();
        self.named[index].clone()
    }

    fn value(&mut self, schema: &Value, depth: usize) -> Vec<u8> {
        if let Value::String(name) = schema {
            return self.value(
                &self.named[name[1..].parse::<usize>().unwrap()].clone(),
                depth,
            );
        }
        if let Value::Array(branches) = schema {
            let index = self
                .choices
                .below(if depth < 8 { branches.len() } else { 1 });
            return [count(index), self.value(&branches[index], depth)].concat();
        }
        let is_decimal = schema["logicalType"] == "decimal" || schema["connect.name"].is_string();
        match schema["type"].as_str().unwrap() {
            "null" => Vec::new(),
            "boolean" => vec![self.choices.pick(&[0, 1])],
            "enum" => count(self.choices.below(2)),
            "int" => zigzag(self.choices.int32().into()),
            "long" => zigzag(self.choices.integer()),
            "float" => self.choices.float().into(),
            "double" => self.choices.double().into(),
            "string" if self.choices.below(8) == 7 => sized(b"\xff"),
            "bytes" if is_decimal => sized(&self.unscaled()),
            "bytes" if schema["logicalType"] == "big-decimal" => {
                sized(&[sized(&self.unscaled()), zigzag(self.choices.int32().into())].concat())
            }
            "string" | "bytes" => sized(self.choices.pick(&TEXTS).as_bytes()),
            "fixed" => {
                let mut bytes = vec![self.choices.pick(&[0, 0xff, b'A']); 28];
                bytes.extend(self.unscaled());
                bytes.split_off(
                    bytes.len() - usize::try_from(schema["size"].as_u64().unwrap()).unwrap(),
                )
            }
            "record" => {
                let fields = schema["fields"].as_array().unwrap().iter();
                fields
                    .flat_map(|field| self.value(&field["type"], depth + 1))
                    .collect()
            }
            _ => self.block(schema, depth + 1),
        }
    }

    /// An array or a map.
    fn block(&mut self, schema: &Value, depth: usize) -> Vec<u8> {
        let length = self.choices.pick(&[0, 1, 1, 2]);
        let first = self.choices.below(KEYS.len());
        let mut bytes = count(length);
        for key in KEYS.iter().cycle().skip(first).take(length) {
            if schema["type"] == "map" {
                bytes.extend(sized(key.as_bytes()));
            }
            bytes.extend(self.value(schema.get("items").unwrap_or(&schema["values"]), depth));
        }
        bytes.extend((length > 0).then_some(0));
        bytes
    }

    /// The shortest two's complement of some integer, or no bytes.
    fn unscaled(&mut self) -> Vec<u8> {
        let length = self.choices.pick(&[1, 1, 2, 4, 17, 27, 0, 415, 417]);
        let pattern = self.choices.integer().to_le_bytes();
        let mut bytes = Vec::from_iter(pattern.into_iter().cycle().take(length));
        while let [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..] = bytes[..] {
            bytes.remove(0);
        }
        bytes
    }
}

fn count(count: usize) -> Vec<u8> {
    zigzag(count.try_into().unwrap())
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&count(bytes.len()), bytes].concat()
}

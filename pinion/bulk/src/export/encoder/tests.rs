//! Examples of cells, and a comparison with a plain definition of the rows.

use super::*;
use pinion_console::text::readable;
use serde_json::Value;

fn field(format: Format, bytes: &str) -> String {
    let encoder = Encoder { format, is_hex: false, has_header: true, lifetime: Lifetime::Endless };
    let mut text = Vec::new();
    encoder.field(bytes.as_bytes(), &mut text);
    String::from_utf8(text).unwrap()
}

#[test]
fn no_cell_is_a_formula() {
    for (value, csv, tsv) in [
        ("=1+1", r"\x3d1+1", r"\x3d1+1"),
        ("@SUM(A1)", r"\x40SUM(A1)", r"\x40SUM(A1)"),
        ("-2+3", r"\x2d2+3", r"\x2d2+3"),
        ("＋1", r"\xef\xbc\x8b1", r"\xef\xbc\x8b1"),
        (" =A1 ", r"\x20\x3dA1\x20", r"\x20\x3dA1\x20"),
        ("\t=A1", r"\x09=A1", r"\x09=A1"),
        ("a; =A1", r#""a; \x3dA1""#, r"a; \x3dA1"),
        ("\"=A1\"", r#""""=A1""""#, r#"\x22=A1""#),
    ] {
        assert_eq!([field(Format::Csv, value), field(Format::Tsv, value)], [csv, tsv]);
    }
}

#[test]
fn text_and_numbers_stay_as_they_are() {
    for format in [Format::Jsonl, Format::Csv, Format::Tsv] {
        for text in ["-5", "-0.25", "a=b", "a@b.example", "Köln 東京 🦀", ""] {
            assert_eq!(field(format, text), text);
        }
    }
}

#[test]
fn a_header_names_the_column_of_the_lifetime() {
    for (lifetime, expected) in [
        (Lifetime::Endless, "key,value,notation\n"),
        (Lifetime::Expiry, "key,value,notation,expires_unix_ms\n"),
        (Lifetime::Ttl, "key,value,ttl_ms,notation\n"),
    ] {
        let encoder = Encoder { format: Format::Csv, is_hex: false, has_header: true, lifetime };
        assert_eq!(encoder.head(false), expected.as_bytes());
    }
}

#[test]
fn any_pair_gets_the_row_of_the_plain_definition() {
    let pieces = "\"/,/;/;/ / /\\/\t/# /=/+/-/-/@/＝/－/5/./ü/\u{200d}/key/value/name";
    let pieces: Vec<_> = pieces.split('/').collect();
    for seed in 0..20_000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let [key, value] = [(); 2].map(|()| {
            let count = random.usize(..7);
            let piece = |_| match random.u8(..8) {
                0 => vec![random.u8(..)],
                _ => pieces[random.usize(..pieces.len())].as_bytes().to_vec(),
            };
            (0..count).flat_map(piece).collect::<Vec<_>>()
        });
        let format = random.choice([Format::Jsonl, Format::Csv, Format::Tsv]).unwrap();
        let lifetime = random.choice([Lifetime::Endless, Lifetime::Expiry, Lifetime::Ttl]).unwrap();
        let encoder =
            Encoder { format, is_hex: seed % 8 == 0, has_header: random.bool(), lifetime };
        let millis = (lifetime != Lifetime::Endless && random.bool()).then(|| random.u64(1..));
        let before = random.choice(["", "\u{feff}", "a\\\\,1\n"]).unwrap();
        let mut text = Vec::from(before);
        encoder.row(&key, &value, millis, &mut text);
        let row = plain_row(encoder, [&key, &value], millis, !before.ends_with('\n'));
        assert_eq!(String::from_utf8(text).unwrap(), format!("{before}{row}\n"), "seed {seed}");
    }
}

fn plain_row(encoder: Encoder, pair: [&[u8]; 2], millis: Option<u64>, is_first: bool) -> String {
    let [key, value] = pair.map(|bytes| plain_field(encoder, bytes));
    let time = |lifetime| {
        let millis = millis.filter(|_| encoder.lifetime == lifetime);
        millis.map_or_default(|millis| millis.to_string())
    };
    let ttl = time(Lifetime::Ttl);
    let expiry = time(Lifetime::Expiry);
    let mark = if encoder.is_hex { "pinion-hex" } else { "pinion" };
    let has_escapes = key.contains('\\') || value.contains('\\');
    if encoder.format == Format::Jsonl {
        let json = |text: &str| Value::from(text).to_string();
        let fields = [
            (encoder.title(Title::Key), json(&key)),
            (encoder.title(Title::Value), json(&value)),
            ("ttl_ms", ttl),
            ("notation", if has_escapes { json(mark) } else { String::new() }),
            ("expires_unix_ms", expiry),
        ];
        let fields = fields.iter().filter(|(_, json)| !json.is_empty());
        let fields: Vec<_> = fields.map(|(name, json)| format!("\"{name}\":{json}")).collect();
        return format!("{{{}}}", fields.join(","));
    }
    let is_marked = encoder.has_header
        || encoder.is_hex
        || has_escapes
        || millis.is_some()
        || needs_mark([key.as_bytes(), value.as_bytes()], is_first);
    let cells: &[&str] = match encoder.lifetime {
        _ if !is_marked => &[&key, &value],
        Lifetime::Endless => &[&key, &value, mark],
        Lifetime::Expiry => &[&key, &value, mark, &expiry],
        Lifetime::Ttl => &[&key, &value, &ttl, mark],
    };
    cells.join(if encoder.format == Format::Csv { "," } else { "\t" })
}

fn plain_field(encoder: Encoder, bytes: &[u8]) -> String {
    let cell = plainly_defused(readable(bytes));
    match encoder.format {
        _ if encoder.is_hex => Notation::Hex.show(bytes),
        Format::Jsonl => readable(bytes),
        Format::Tsv if cell.starts_with('"') => cell.replacen('"', r"\x22", 1),
        Format::Csv if cell.contains(['"', ',', ';']) => {
            format!("\"{}\"", cell.replace('"', "\"\""))
        }
        Format::Tsv | Format::Csv => cell,
    }
}

fn plainly_defused(cell: String) -> String {
    let starts = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
    let is_harmless =
        !cell.starts_with(starts) && !cell.contains(';') && cell.trim_matches(' ') == cell;
    if is_harmless || is_negative_number(cell.as_bytes()) {
        return cell;
    }
    let mut text = Vec::new();
    let mut may_begin_cell = true;
    for (at, character) in cell.char_indices() {
        let is_outer_space = character == ' ' && (at == 0 || at + 1 == cell.len());
        let is_escaped = is_outer_space || (may_begin_cell && starts.contains(&character));
        for byte in character.to_string().bytes() {
            text.extend(if is_escaped { format!("\\x{byte:02x}").into() } else { vec![byte] });
        }
        may_begin_cell = character == ';' || (may_begin_cell && matches!(character, ' ' | '"'));
    }
    String::from_utf8(text).unwrap()
}

//! Classifies words by shape: names, or generated values such as counters and random ids.

/// How much of a word segment varies between tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// None of it: the segment is a name.
    Name,
    /// Everything after this many bytes, as in `node17`.
    After(usize),
    /// All of it.
    Data,
}

/// Extensions of files that users create, as opposed to program files.
const DOCUMENT_EXTENSIONS: &str = " pdf jpg jpeg png gif heic svg webp tif tiff bmp csv tsv xls xlsx ods doc docx odt ppt pptx \
     txt rtf mp3 mp4 mov avi mkv m4v m4a wav zip gz tar eml ics vcf dwg psd webm parquet bak ts flac ogg \
     aac dxf stl epub 7z rar json xml ndjson jsonl ";

/// Extensions of program files.
const SOURCE_EXTENSIONS: &str = " py js mjs cjs jsx tsx rb php java go rs c cpp h cs ex erl pl sh so jar dll class sql kt twig erb html ";

/// Classifies one segment of a word, between hyphens or similar separators.
pub fn classify(part: &str) -> Shape {
    let Some(first) = part.find(|c: char| c.is_ascii_digit()) else {
        return match is_random(part) {
            true => Shape::Data,
            false => Shape::Name,
        };
    };
    let rest = part[first..].trim_start_matches(|c: char| c.is_ascii_digit());
    let digits = part.len() - first - rest.len();
    let is_hex = part.len() >= 6 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hex || is_random(&part[..first]) || (part.len() == 5 && !has_vowel(part)) {
        return Shape::Data;
    }
    if rest.is_empty() {
        return match first {
            0 => Shape::Data,
            // `IRplevnGiBBm9`
            8.. if part.contains(char::is_lowercase) && !is_camel_case(&part[..first]) => {
                Shape::Data
            }
            // `v2` and `utf8` are names, but masking their digits does no harm.
            _ => Shape::After(first),
        };
    }
    // `S3Client`, `Base64Error`, `utf8mb4`: a name has a single run of digits.
    let is_one = !rest.contains(|c: char| c.is_ascii_digit());
    let is_word = is_one && rest.len() >= 4 && has_vowel(rest) && is_camel_case(rest);
    match is_word && first > 0 && digits <= 3 && part.len() < 30 {
        true => Shape::Name,
        false => Shape::Data,
    }
}

/// `f994f6e0-d774-4421-92ce-a01bbf98ffa8`, `00:1b:44:11:3a:b7`
pub fn is_hex_id(word: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_hexdigit() || b"-:".contains(&byte);
    word.len() >= 8 && word.bytes().all(is_part) && word.bytes().any(|byte| byte.is_ascii_digit())
}

/// `TIME LIMIT`
pub fn is_all_caps(word: &str) -> bool {
    word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase())
}

fn has_vowel(part: &str) -> bool {
    part.bytes().any(|byte| b"aeiouyAEIOUY".contains(&byte))
}

/// Whether each capital letter starts a word, as in `ClientError`.
fn is_camel_case(letters: &str) -> bool {
    let mut words = letters.split(|c: char| c.is_ascii_uppercase());
    let first = words.next().unwrap_or("");
    first.len() != 1 && words.all(|word| word.len() >= 2)
}

/// Whether the letters look randomly generated.
fn is_random(letters: &str) -> bool {
    if letters.len() < 5 || !letters.is_ascii() {
        return false;
    }
    let is_all = |is: fn(&u8) -> bool| letters.as_bytes().iter().all(is);
    if is_all(u8::is_ascii_lowercase) || is_all(u8::is_ascii_uppercase) {
        // Pod names are generated without vowels, so that they can't spell offensive words.
        let is_protocol = matches!(
            letters.to_ascii_lowercase().as_str(),
            "https" | "xhtml" | "mssql" | "pgsql" | "smtps"
        );
        return !has_vowel(letters) && !is_protocol;
    }
    letters.len() > 7 && has_random_case(letters)
}

/// Whether capital letters occur where no word starts: the resulting syllables are unpronounceable, or only one or two
/// letters long.
fn has_random_case(letters: &str) -> bool {
    let (mut silent, mut runs, mut lower) = (0, 0, 0);
    let mut has_vowel = true;
    let mut last = b'A';
    for byte in letters.bytes() {
        if byte.is_ascii_uppercase() && last.is_ascii_lowercase() {
            silent += usize::from(!has_vowel);
            has_vowel = false;
        }
        runs += usize::from(byte.is_ascii_lowercase() && !last.is_ascii_lowercase());
        lower += usize::from(byte.is_ascii_lowercase());
        has_vowel |= b"aeiouyAEIOUY".contains(&byte);
        last = byte;
    }
    silent += usize::from(!has_vowel);
    silent >= 1 && runs >= 2 && 2 * lower <= 5 * runs
}

/// Whether a word is an id with a type prefix: `wh_KOiVvEpLaM`, `pr-36bddab2`.
pub fn is_prefixed_id(word: &str) -> bool {
    let kind = word.bytes().take_while(u8::is_ascii_lowercase).count();
    let id = word.get(kind + 1..).unwrap_or("");
    (1..=3).contains(&kind)
        && word[kind..].starts_with(['-', '_', ':'])
        && id.len() >= 5
        && classify(id) == Shape::Data
}

/// Whether a word is capital letters followed by a number: `RE-2026-1931`, `SKU-88A`.
pub fn is_reference(word: &str) -> bool {
    let kind = word.bytes().take_while(u8::is_ascii_uppercase).count();
    let rest = &word[kind..];
    let id = rest.trim_start_matches(['-', '_', '#']);
    let is_plain =
        |byte: u8| byte.is_ascii_digit() || byte.is_ascii_uppercase() || b"-_/".contains(&byte);
    (1..=8).contains(&kind)
        && id.starts_with(|c: char| c.is_ascii_digit())
        && id.bytes().all(is_plain)
}

/// Whether a word is a number, a time, a version or an amount.
pub fn is_number(word: &str) -> bool {
    let word = word.trim_start_matches(['+', '-', '~', '#', '$', '€', '£', '≈']);
    let is_within = |c: char| c.is_ascii_digit() || ".:,-+/'’x×%_".contains(c);
    let starts = word.starts_with(|c: char| c.is_ascii_digit());
    let rest = word.trim_start_matches(is_within);
    starts && rest.is_empty()
}

/// Whether a word is an IP address, with or without a port.
pub fn is_ip_address(word: &str) -> bool {
    let word = word.trim_matches(['[', ']']);
    let is_hex = word
        .bytes()
        .all(|byte| byte.is_ascii_hexdigit() || b":.%".contains(&byte));
    let is_six = is_hex && word.matches(':').count() > 1;
    let host = word.split([':', '/']).next().unwrap_or(word);
    let is_part = |part: &str| {
        (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit())
    };
    is_six || (host.split('.').count() == 4 && host.split('.').all(is_part))
}

pub fn is_email(word: &str) -> bool {
    let parts = word.split_once('@');
    parts.is_some_and(|(name, host)| !name.is_empty() && host.contains('.') && !host.contains('/'))
}

/// The text after the last dot, if it is short enough to be a file extension.
fn extension(word: &str) -> &str {
    let file = word.rsplit(['/', '\\']).next().unwrap_or(word);
    file.rsplit_once('.').map_or("", |(name, extension)| {
        match (name.is_empty() && file.len() < word.len()) || extension.len() > 7 {
            true => "",
            false => extension,
        }
    })
}

pub fn is_document(word: &str) -> bool {
    let extension = extension(word).to_ascii_lowercase();
    !extension.is_empty() && DOCUMENT_EXTENSIONS.split(' ').any(|one| one == extension)
}

pub fn is_source(word: &str) -> bool {
    let extension = extension(word);
    !extension.is_empty() && SOURCE_EXTENSIONS.split(' ').any(|one| one == extension)
}

pub fn has_extension(word: &str) -> bool {
    extension(word).starts_with(|c: char| c.is_ascii_alphabetic())
}

/// Where the word at the start of a text ends.
pub fn word_end(text: &str) -> usize {
    let is_page = text.starts_with('/') || text[..text.floor_char_boundary(9)].contains("://");
    let ends = match is_page {
        true => "\"'<>`»”“",
        false => "()[]{}<>\"`„“”«»「」『』,;|=、。：（）【】…",
    };
    let is_wide = |c: char| c >= '\u{2e80}';
    let first = text.chars().next().is_some_and(is_wide);
    let mut end = text.len();
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        let next = chars.peek().map_or(' ', |(_, next)| *next);
        let is_mark = "'’:".contains(c) && !next.is_alphanumeric() && !"/\\:*".contains(next);
        if at > 0
            && (c.is_whitespace()
                || ends.contains(c)
                || is_mark
                || (is_wide(c) != first && !is_page))
        {
            end = at;
            break;
        }
    }
    let word = &text[..end];
    let word = match is_page && !word.contains('(') {
        true => word.split(')').next().unwrap_or(word),
        false => word,
    };
    let kept = word.trim_end_matches(['.', ':', '!', '?', '\'', '-']).len();
    let least = text.chars().next().map_or(0, char::len_utf8);
    let word = &text[..kept.max(least)];
    word_end_at_colon(word)
}

/// `code:12` is two words; `12:30`, `10.0.0.1:80`, `std::vec` and `C:\x` are one word each.
fn word_end_at_colon(word: &str) -> usize {
    let is_one = word.contains("::")
        || is_prefixed_id(word)
        || word.contains(['/', '\\'])
        || is_ip_address(word)
        || word
            .split(':')
            .skip(1)
            .all(|part| part.starts_with(|c: char| c.is_ascii_digit()))
            && word.contains('.')
        || is_number(word);
    match word.find(':') {
        Some(at) if !is_one && at > 0 => at,
        _ => word.len(),
    }
}

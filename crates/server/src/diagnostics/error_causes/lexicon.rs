//! A lexicon of words that are common in errors, and what each implies about its neighbours.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::LazyLock;

/// A set of the roles below.
pub type WordRoles = u32;

/// The next word is a code.
pub const CODE: WordRoles = 1;
/// Adjacent quoted text is an identifier from a schema or a program. Databases translate these words.
pub const SCHEMA: WordRoles = 1 << 1;
/// The following text is user input.
pub const INPUT: WordRoles = 1 << 2;
/// The following text is the name of a person or organization.
pub const PERSON: WordRoles = 1 << 3;
/// The unit of the adjacent amount.
pub const UNIT: WordRoles = 1 << 4;
/// Reports a failure without giving its reason.
pub const VAGUE: WordRoles = 1 << 5;
/// Carries little information on its own.
pub const COMMON: WordRoles = 1 << 6;
/// Indicates a failure.
pub const FAILURE: WordRoles = 1 << 7;
/// A log level that marks a line as the error.
pub const ERROR_LEVEL: WordRoles = 1 << 8;
/// A log level that marks a line as an explanation, or as not an error.
pub const NOISE_LEVEL: WordRoles = 1 << 9;
/// The failure affects a whole service, not a single URL.
pub const SERVICE_WIDE: WordRoles = 1 << 10;
/// The failure affects a whole disk or machine, not a single file or function.
pub const OUT_OF_RESOURCE: WordRoles = 1 << 11;
/// A machine resource that can be exhausted; `EXHAUSTED` marks the words which report that it is.
const MEMORY: WordRoles = 1 << 12;
const EXHAUSTED: WordRoles = 1 << 13;
/// Occurs inside the names of people and companies.
pub const PARTICLE: WordRoles = 1 << 14;
/// Is not a name, even when capitalized.
pub const NOT_A_NAME: WordRoles = 1 << 15;
/// The quoted text that follows is a program's own message.
pub const MESSAGE_PREFIX: WordRoles = 1 << 16;
/// An HTTP status may follow.
pub const STATUS_PREFIX: WordRoles = 1 << 17;
/// URLs belong to the individual recipient, not to an external service that all tasks share.
pub const WEBHOOK: WordRoles = 1 << 18;

const WORDS: &[(WordRoles, &str)] = &[
    (
        CODE,
        "http smtp ftp status code error errno exit signal sqlstate err fault statuscode errorcode exitcode \
         returncode rc hresult sqlcode abend compcode reason port",
    ),
    (
        SCHEMA,
        "filter header scope action event tag table column relation constraint key index field property \
         attribute class type module function method variable option setting parameter argument package \
         keyerror reading role database schema queue topic template command service spalte tabelle feld campo \
         columna colonne champ bucket codec member label metric plugin flag env contrainte required \
         attributeerror import named fields columns undefined permission feature extension operator \
         worksheet sheet locale language format policy rule check relación tabla kolom veld colonna tabella kolumn sequence trigger view partition",
    ),
    (
        INPUT,
        "value values data id input literal string text got received date datetime time number float int \
         integer file filename uuid address email e-mail phone near subject token url entry",
    ),
    (
        PERSON,
        "user customer client tenant account username login owner author patient employee student guest \
         supplier member subscriber person name buyer seller vendor company organisation organization city \
         street driver recipient contact channel merchant",
    ),
    (
        UNIT,
        "ns us µs μs ms msec s sec secs second seconds m min mins minute minutes h hr hrs hour hours d day \
         days week weeks b byte bytes kb mb gb tb kib mib gib tib % percent px kg g km cm mm hz € $ £ ¥ eur \
         usd gbp chf jpy sek nok dkk pln czk cny inr brl cad aud jan feb mar apr may jun jul aug sep oct nov \
         dec january february march april june july august september october november december monday tuesday \
         wednesday thursday friday saturday sunday mon tue wed thu fri sat sun am pm utc gmt cet cest \
         milliseconds millisecond tokens",
    ),
    (
        VAGUE,
        "failed fail fails failure error errors unable could couldn't exception problem aborted exited ended \
         died crashed occurred impossible unsuccessful unexplained conversion",
    ),
    (
        COMMON,
        "the a an of to in on at by for from with and or not no is are was were be been has have had this \
         that it its your our while during request operation process command job task code status exit \
         response returned result unknown please try again see validation server program script some other \
         trying sorry something went wrong unexpected invalid http call processing as via open read write \
         parse load convert file image document upload download import export attachment save send create \
         update delete get put find",
    ),
    (
        FAILURE,
        "failed failure cannot unable denied invalid missing refused aborted aborting unexpected exceeded \
         expired timeout error fatal couldn't can't not no exhausted killed corrupt broken unknown \
         unsupported violates rejected impossible cancelled canceled full conflict conflicting locked already \
         lost blocked timed reset closed wrong undefined non",
    ),
    (
        ERROR_LEVEL,
        "error fatal critical err panic severe crit emerg alert",
    ),
    (
        NOISE_LEVEL,
        "context usage statement background query parameters location where info debug trace notice warn \
         warning note hint verbose detail tip help",
    ),
    (
        SERVICE_WIDE,
        "refused resolve resolution unreachable timeout timed certificate tls ssl handshake peer \
         enotfound etimedout econnrefused econnreset eai cert unavailable throttled throttling slowdown \
         expiredtoken throttlingexception dns 429 500 502 503 504 401 getaddrinfo connecttimeout \
         readtimeout eof hang",
    ),
    (
        OUT_OF_RESOURCE,
        "space quota disk enospc outofmemoryerror emfile oom",
    ),
    (MEMORY, "memory heap pool"),
    (
        EXHAUSTED,
        "out exhausted allocate exceeded limit full low insufficient",
    ),
    (
        PARTICLE,
        "van der den ten te de la le di da dos von zu zur el al bin ter & y e und and et am los las ltd gmbh inc \
         llc ag kg sa sl bv oy ab srl sas plc co corp ug ohg sarl nv aps as",
    ),
    (
        NOT_A_NAME,
        "bad unauthorized payment forbidden not method conflict gone too internal service gateway \
         unprocessable request precondition payload content length expectation locked failed error errors \
         api id database upgrade insufficient network temporary server client proxy unavailable moved no \
         json xml html http null settings",
    ),
    (
        MESSAGE_PREFIX,
        "message msg error err reason detail details description cause exception warning fatal output desc \
         said returned failed says",
    ),
    (WEBHOOK, "webhook webhooks callback"),
    (
        STATUS_PREFIX,
        "returned answered answers returns gave got with response responded replied received said a an was is \
         http",
    ),
];

/// The FNV hash. Every word of an error is looked up, so hashing must be fast.
struct FnvHasher(u64);

impl Default for FnvHasher {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for FnvHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

type RoleMap = HashMap<&'static str, WordRoles, BuildHasherDefault<FnvHasher>>;

static ROLES: LazyLock<RoleMap> = LazyLock::new(|| {
    let mut all = RoleMap::default();
    for (role, words) in WORDS {
        for word in words.split_whitespace() {
            *all.entry(word).or_default() |= role;
        }
    }
    all
});

/// The roles of a word, whatever its case.
pub fn roles_of(word: &str) -> WordRoles {
    let mut lower = [0; 20];
    let Some(lower) = lower.get_mut(..word.len()) else {
        return 0;
    };
    lower.copy_from_slice(word.as_bytes());
    lower.make_ascii_lowercase();
    let word = std::str::from_utf8(lower).unwrap_or("");
    ROLES.get(word).copied().unwrap_or(0)
}

/// The roles of the last segment of a name such as `shop.errors.KeyError` or `customer_name`.
pub fn roles_of_last_segment(word: &str) -> WordRoles {
    match word.rfind(['.', '_', '-', ':']) {
        // `HTTP/1.1`, `shop.errors.KeyError`
        Some(at) => {
            (roles_of(word.split('/').next().unwrap_or(word)) & CODE) | roles_of(&word[at + 1..])
        }
        None => roles_of(word),
    }
}

/// The scope of the failure that a text describes: any of `SERVICE_WIDE`, `OUT_OF_RESOURCE` and `WEBHOOK`.
pub fn failure_scope(text: &str) -> WordRoles {
    let words = text.split(|c: char| !c.is_alphanumeric());
    let all = words
        .filter(|word| word.len() > 2)
        .fold(0, |all, word| all | roles_of(word));
    let room = if all & MEMORY != 0 && all & EXHAUSTED != 0 {
        OUT_OF_RESOURCE
    } else {
        0
    };
    (all | room) & (SERVICE_WIDE | OUT_OF_RESOURCE | WEBHOOK)
}

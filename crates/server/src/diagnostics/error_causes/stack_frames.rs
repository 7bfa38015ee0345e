//! Parses the lines of stack traces, in the formats of common languages.

/// A frame is library code if its path contains one of these, or its function starts with one of the prefixes below.
const LIBRARY_PATHS: &str = "node_modules/ site-packages/ dist-packages/ node: internal/ <frozen /lib/python /usr/lib/ \
     /usr/local/lib/ /usr/local/go/ /go/pkg/mod/ /vendor/ /gems/ /lib/ruby/ /rustc/ /.cargo/ \
     /deps/ native <anonymous> <internal: /_/src/ [internal";
const LIBRARY_FUNCTIONS: &str = "java. javax. jdk. sun. com.sun. jakarta. org.springframework. org.apache. org.hibernate. \
     org.postgresql. org.junit. org.eclipse. org.quartz. org.jboss. org.elasticsearch. \
     com.fasterxml. com.google. com.zaxxer. com.mysql. com.amazonaws. com.mongodb. com.rabbitmq. \
     software.amazon. io.netty. io.grpc. io.lettuce. reactor. redis.clients. okhttp3. retrofit2. \
     feign. kotlin. kotlinx. scala. akka. clojure. System. Illuminate\\ Symfony\\ Hash# Array# \
     String# Integer# Kernel# Microsoft. Npgsql. Newtonsoft. runtime. panic std:: core:: tokio:: \
     alloc:: rust_ __rust";

/// One frame of a stack trace.
pub struct Frame<'a> {
    function: &'a str,
    place: &'a str,
    /// The message, which Ruby prints after the innermost frame.
    pub said: &'a str,
}

impl Frame<'_> {
    /// Whether the frame is in the user's own code, rather than in a library or runtime.
    pub fn is_application_code(&self) -> bool {
        let function = self.function.trim_start_matches(['<', '_']);
        let is_named = function.contains(char::is_alphabetic) || !self.place.is_empty();
        let is_library = LIBRARY_PATHS
            .split(' ')
            .any(|part| self.place.contains(part))
            || LIBRARY_FUNCTIONS
                .split(' ')
                .any(|part| function.starts_with(part));
        is_named && !is_library
    }

    /// The function's name, or the file's if it has none.
    pub fn name(&self) -> String {
        let function = self
            .function
            .trim_start_matches("async ")
            .trim_start_matches("new ");
        let function = function.split(' ').next().unwrap_or(function);
        // Go writes `main.(*Importer).Load`.
        let mut opened = function.match_indices('(').map(|(at, _)| at);
        let arguments = opened.find(|at| !function[..*at].ends_with('.'));
        let function = &function[..arguments.unwrap_or(function.len())];
        // Strip the names that compilers generate for closures and generators.
        let name = function
            .trim_end_matches("::{{closure}}")
            .trim_end_matches(".func1");
        let is_unnamed = name.is_empty() || name.contains("<anonymous>") || name == "<module>";
        if !is_unnamed {
            return name.replace("lambda$", "");
        }
        let file = self.place.rsplit(['/', '\\']).next().unwrap_or("");
        file.split(':').next().unwrap_or(file).to_owned()
    }
}

fn new_frame<'a>(function: &'a str, place: &'a str) -> Frame<'a> {
    Frame {
        function,
        place,
        said: "",
    }
}

/// `  File "/app/import.py", line 12, in load`
pub fn parse_python(line: &str) -> Option<Frame<'_>> {
    let rest = line
        .trim_start_matches([' ', '|'])
        .strip_prefix("File \"")?;
    let (place, rest) = rest.split_once("\", line ")?;
    let function = rest.split_once(", in ").map_or("", |(_, name)| name);
    Some(new_frame(function, place))
}

/// A frame of any other language.
pub fn parse_non_python<'a>(line: &'a str, next: &str) -> Option<Frame<'a>> {
    let trimmed = line.trim_start();
    parse_at_prefixed(trimmed)
        .or_else(|| parse_numbered(trimmed))
        .or_else(|| parse_ruby(trimmed))
        .or_else(|| parse_elixir(trimmed))
        .or_else(|| parse_go(line, next))
        .or_else(|| parse_go_location(line))
}

/// JavaScript, Java and .NET: `at load (/app/import.js:12:3)`
fn parse_at_prefixed(line: &str) -> Option<Frame<'_>> {
    let call = line.strip_prefix("at ")?.trim_end_matches([' ', '{']);
    if let Some((function, place)) = call.split_once(") in ") {
        return Some(new_frame(function, place));
    }
    if let Some((function, place)) = call.split_once('(') {
        let place = place.trim_end().strip_suffix(')')?;
        let is_name = function.trim_end().split(' ').count() <= 4 && !function.starts_with('[');
        return is_name.then_some(new_frame(function.trim_end(), place));
    }
    let ends_in_line = call.trim_end().ends_with(|c: char| c.is_ascii_digit());
    let is_place = ends_in_line && call.contains(['/', '\\']) && call.contains(':');
    is_place.then_some(new_frame("", call))
}

/// PHP, C and Rust: `#0 /app/Import.php(12): Import->load()`, `3: app::load`
fn parse_numbered(line: &str) -> Option<Frame<'_>> {
    let rest = line.strip_prefix('#').unwrap_or(line);
    let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    if rest.len() == line.len() {
        return None;
    }
    if line.starts_with('#') {
        let call = rest.trim_start();
        if let Some((place, function)) = call.split_once(": ") {
            return Some(new_frame(function, place));
        }
        let function = call
            .split_once(" in ")
            .map_or(call, |(_, function)| function);
        return rest.starts_with(' ').then_some(new_frame(function, ""));
    }
    let function = rest.strip_prefix(": ")?;
    let is_path = function.contains("::") && !function.contains(": ");
    is_path.then_some(new_frame(function, ""))
}

/// ``from /app/import.rb:12:in `load'``
fn parse_ruby(line: &str) -> Option<Frame<'_>> {
    let line = line.strip_prefix("from ").unwrap_or(line);
    let (place, rest) = line
        .split_once(":in `")
        .or_else(|| line.split_once(":in '"))?;
    let (function, said) = rest.split_once('\'')?;
    let function = function.trim_start_matches("block in ");
    Some(Frame {
        function,
        place,
        said: said.trim_start_matches([':', ' ']),
    })
}

/// `(shop 1.2.0) lib/shop/import.ex:12: Shop.Import.load/2`
fn parse_elixir(line: &str) -> Option<Frame<'_>> {
    let (place, function) = line.split_once(": ")?;
    let is_source = place.contains(".ex:") || place.contains(".erl:");
    let place = match place.starts_with("(elixir") || place.starts_with("(stdlib") {
        true => "/deps/",
        false => place,
    };
    let function = function.split('/').next().unwrap_or(function);
    is_source.then_some(new_frame(function, place))
}

/// Go: a call, with its source location on the next line: `main.load(0xc000012345)`
fn parse_go<'a>(line: &'a str, next: &str) -> Option<Frame<'a>> {
    let is_call = line.ends_with(')') && !line.starts_with([' ', '\t']);
    let is_place = next.starts_with(['\t', ' ']) && next.contains(".go:");
    let library = LIBRARY_PATHS.split(' ').find(|part| next.contains(*part));
    let function = line.rsplit_once('(').map_or(line, |(function, _)| function);
    let function = function.rsplit('/').next().unwrap_or(function);
    let place = library.unwrap_or("");
    (is_call && is_place).then_some(new_frame(function, place))
}

/// Go: the source location of the call on the previous line.
fn parse_go_location(line: &str) -> Option<Frame<'_>> {
    let is_go = line.starts_with(['\t', ' ']) && line.contains(".go:");
    is_go.then_some(new_frame("", "native"))
}

/// Whether a line of a stack trace carries no information.
pub fn is_boilerplate(line: &str) -> bool {
    let line = line.trim();
    let is_more = line.starts_with("... ") && line.ends_with(" more");
    let starts = [
        "--- End of",
        "Stack trace:",
        "stack backtrace:",
        "note: run with",
        "note: Some details",
        "goroutine ",
        "created by ",
        "Stacktrace:",
        "Backtrace:",
        "[stacktrace]",
        "thrown in ",
        "exit status ",
        "Node.js v",
    ];
    let is_mark = !line.contains(|c: char| c.is_alphanumeric());
    is_more || is_mark || starts.iter().any(|start| line.starts_with(start))
}

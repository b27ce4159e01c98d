# Prints the value of `key` in a .env file as Docker Compose reads it, but without expanding variables and escapes.
# Exits with 1 if the key is not set. Exits with 2, and prints the cause, if Compose cannot read the key.
# With `warn=1`, it also warns of a key that has two values. Run it with LC_ALL=C.
function trim(text) {
  sub(/^([ \t\r]|\302\240)+/, "", text)
  sub(/([ \t\r]|\302\240)+$/, "", text)
  return text
}

function reject(problem) {
  print "line " first ": " problem
  rejected = 1
  exit
}

# Returns the value that begins with a quote. It may span several lines.
function read_quoted(text,    closed, line) {
  closed = text ~ /^"/ ? "^\"([^\"\\\\]|\\\\.)*\"" : "^'([^'\\\\]|\\\\.)*'"
  while (!match(text, closed)) {
    if ((getline line) <= 0) reject("has a quote that is never closed; close it")
    text = text "\n" line
  }
  return substr(text, 2, RLENGTH - 2)
}

{
  first = NR
  if (NR == 1) sub(/^\357\273\277/, "")
  text = trim($0)
  if (text ~ /\r/ && index(text, key)) reject("ends in CR alone; save the file with LF line endings")
  if (text ~ /^#/) next
  sub(/^export[ \t]+/, "", text)
  has_value = match(text, /[=:]/)
  name = has_value ? trim(substr(text, 1, RSTART - 1)) : text
  if (index(name, key) && name ~ /[^A-Za-z0-9_.-]/) reject("is not KEY=value; type " key "= again in ASCII characters")
  if (!has_value) {
    # A name alone takes its value from the environment.
    if (!(name in ENVIRON)) next
    text = ENVIRON[name]
  } else {
    text = trim(substr(text, RSTART + 1))
    if (text ~ /^["']/) text = read_quoted(text)
    else if (sub(/ #.*/, "", text)) text = trim(text)
  }
  if (name != key) next
  if (warn && found && text != value)
    print "wdrip: warning: .env: " key " differs in lines " found " and " first "; compose uses the last" | "cat >&2"
  found = first
  value = text
}

END {
  if (rejected) exit 2
  if (!found) exit 1
  print value
}

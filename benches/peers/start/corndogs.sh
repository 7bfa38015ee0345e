# One Corndogs node. The variant is its binary and any server arguments, separated by spaces.
source "$(dirname "$0")/lib.sh"

start_peer() {
  local words
  read -ra words <<<"$variant"
  local command=("${words[0]}" run --data-dir "$data/node" --listen 127.0.0.1:17080 --http-listen 127.0.0.1:17081 "${words[@]:1}")
  # Otherwise, another binary's node would be measured under this one's name.
  if port_open 17080; then echo "corndogs.sh: port 17080 is in use" >&2 && exit 1; fi
  "${command[@]}" --check >/dev/null
  spawn corndogs "${command[@]}"
  wait_for ready
}

ready() (
  exec 9<>/dev/tcp/127.0.0.1/17081
  printf 'GET /readyz HTTP/1.0\r\n\r\n' >&9
  grep -q '^HTTP/1.. 200' <&9
)

main

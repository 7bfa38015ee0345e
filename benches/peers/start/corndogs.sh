# Corndogs. The variant is the number of nodes (1 or 3), the binary and any server arguments, separated by spaces.
source "$(dirname "$0")/lib.sh"
members=1=127.0.0.1:17082,2=127.0.0.1:17085,3=127.0.0.1:17088

start_peer() {
  local words n port command
  read -ra words <<<"$variant"
  for n in $(seq "${words[0]}"); do
    port=$((17077 + 3 * n))
    command=("${words[1]}" run --data-dir "$data/node$n" --listen "127.0.0.1:$port" --http-listen "127.0.0.1:$((port + 1))" "${words[@]:2}")
    if [ "${words[0]}" -gt 1 ]; then command+=(--node-id "$n" --members "$members" --peer-listen "127.0.0.1:$((port + 2))"); fi
    # Otherwise, another binary's node would be measured under this one's name.
    if port_open "$port"; then echo "corndogs.sh: port $port is in use" >&2 && exit 1; fi
    "${command[@]}" --check >/dev/null
    spawn "node$n" "${command[@]}"
  done
  for n in $(seq "${words[0]}"); do wait_for ready $((17078 + 3 * n)); done
}

ready() (
  exec 9<>"/dev/tcp/127.0.0.1/$1"
  printf 'GET /readyz HTTP/1.0\r\n\r\n' >&9
  grep -q '^HTTP/1.. 200' <&9
)

main

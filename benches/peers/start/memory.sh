# The in-memory queue of this crate, in a process of its own.
source "$(dirname "$0")/lib.sh"

start_peer() {
  spawn memory "${PEERS_BIN:?the peers program}" memory-server 127.0.0.1:17070
  wait_for port_open 17070
}

main

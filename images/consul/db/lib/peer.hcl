# Servers accept only certificates that were signed with the members' key.
tls = {
  internal_rpc = {
    ca_file = "/run/db/peers.crt"
    cert_file = "/run/db/peer.crt"
    key_file = "/run/db/peer.key"
    verify_incoming = true
    verify_outgoing = true
    verify_server_hostname = true
  }
}

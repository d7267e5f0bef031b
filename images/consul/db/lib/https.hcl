# The HTTPS listener for clients, which authenticate with tokens instead of certificates.
ports = { https = 8501 }
tls = {
  https = {
    cert_file = "/run/db/server.pem"
    key_file = "/run/db/server.pem"
  }
}

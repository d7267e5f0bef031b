# The build removes this file for versions that cannot reload certificates.
plugins.security.ssl.certificates_hot_reload.enabled: true
plugins.security.ssl.http.enforce_cert_reload_dn_verification: false

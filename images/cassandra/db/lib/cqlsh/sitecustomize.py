"""Makes cqlsh verify the server's certificate. Python loads this module at startup.

Since 3.29, the driver ignores cqlsh's option `cert_reqs` and uses the default of the protocol. That
default is to verify for PROTOCOL_TLS_CLIENT, but not for PROTOCOL_TLS, which cqlsh selects."""

import ssl

ssl.PROTOCOL_TLS = ssl.PROTOCOL_TLS_CLIENT

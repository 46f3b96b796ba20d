package logevent

// Events of the checks of certificates and of the other nodes' security settings.
var (
	CertificateValidity = define("tls.certificate_validity",
		"A certificate expires within 30 days, has expired or is not valid yet. Renew it, or check the clock.")
	ForwardingFailed = define("tls.forwarding_failed",
		"This node cannot open a TLS connection to another node's client port, so it cannot forward requests "+
			"while that node leads. Check tls_ca_file, the certificates and the firewall.")
	AccessRulesDiffer = define("access.rules_differ",
		"Another node has had different users or auth_token_digests for 10 seconds. Give all nodes the same ones.")
)

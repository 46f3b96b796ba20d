package metrics

import (
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/net/admin"
)

// Security describes the checks of certificates and access rules. v is nil without TLS.
func Security(v *config.Validity, failingForwards, differingRules int) []admin.Counter {
	var expires int64
	var unusable []string
	if v != nil {
		expires, unusable = v.Expires.Unix(), v.Unusable
	}
	return []admin.Counter{
		{Name: "mortarmq_tls_certificate_expiry_timestamp_seconds", Gauge: true, Value: float64(expires),
			Help: "Unix time at which the first of the broker's certificates or their CAs expires; 0 without TLS."},
		{Name: "mortarmq_tls_files_broken", Gauge: true, Value: float64(len(unusable)),
			Help: "TLS settings whose files cannot be loaded, so that their previous content is in use."},
		{Name: "mortarmq_tls_forwarding_failing", Gauge: true, Value: float64(failingForwards),
			Help: "Healthy nodes to which this one cannot forward requests, because a TLS connection fails."},
		{Name: "mortarmq_access_rules_differ", Gauge: true, Value: float64(min(differingRules, 1)),
			Help: "1 once another node has had different users or auth_token_digests for 10 s."},
	}
}

// Handshakes describes the queues of TLS handshakes.
func Handshakes(n handshake.Stats) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_tls_handshakes_waiting", int64(n.Waiting),
			"TLS handshakes that wait for CPU time, on all ports but the peer port."),
		gauge("mortarmq_tls_handshakes_limit", int64(n.Places),
			"TLS handshakes that may compute at once: half of the processors, and at least 1."),
		admin.Counter{Name: "mortarmq_tls_handshake_wait_seconds_total", Value: n.Waited.Seconds(),
			Help: "Time that TLS handshakes have waited for CPU time, summed over connections."},
		counter("mortarmq_tls_handshakes_abandoned_total", n.Abandoned,
			"Connections that closed during their TLS handshake, as after a timeout, or if Node.js rejects the certificate."),
	}
}

// HTTPAuthFailures describes the logins that the admin port has refused.
func HTTPAuthFailures(n uint64) admin.Counter {
	return counter("mortarmq_http_auth_failures_total", n, "HTTP requests with a wrong token.")
}

func accessCounters(s access.Stats) []admin.Counter {
	broken := 0.0
	if s.FileBroken {
		broken = 1
	}
	return []admin.Counter{
		{Name: "mortarmq_access_denied_total", Help: "Requests refused for lack of a grant (0x0060).", Value: float64(s.Denied)},
		{Name: "mortarmq_access_throttled_total", Help: "Publishes refused by a user's quota (0x4002).", Value: float64(s.Throttled)},
		{Name: "mortarmq_access_file_broken", Help: "1 while auth_file cannot be loaded and the previous rules apply.", Gauge: true, Value: broken},
		{
			Name: "mortarmq_oidc_issuers_failing", Gauge: true, Value: float64(s.OIDC.FailingIssuers),
			Help: "OIDC issuers whose keys could not be fetched at the last attempt. Their previous keys apply.",
		},
		{
			Name: "mortarmq_oidc_fetch_failures_total", Value: float64(s.OIDC.FailedFetches),
			Help: "Failed attempts to fetch an OIDC issuer's keys.",
		},
		{Name: "mortarmq_oidc_refused_total", Help: "JWTs refused, on any port.", Value: float64(s.OIDC.Refused)},
		{
			Name: "mortarmq_oidc_renewed_total", Value: float64(s.OIDC.Renewed),
			Help: "Logins renewed on an open connection.",
		},
		{
			Name: "mortarmq_oidc_expired_total", Value: float64(s.OIDC.Expired),
			Help: "Connections closed or suspended because their token expired.",
		},
	}
}

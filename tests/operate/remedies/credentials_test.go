package remedies

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

func (b *broker) awaitEvent(id string) {
	await.True(b.t, "the broker logs "+id, func() bool { return strings.Contains(b.Node(0).Log(), "event="+id) })
}

// replaceCredentials edits the auth file and renews the certificate of a running broker.
func replaceCredentials(b *broker) {
	const users = "../users.json"
	allow := func(name string) {
		const rules = `{"users":[{"name":%q,"token_digests":["%x"],"admin":["*"]}]}`
		b.write(users, fmt.Appendf(nil, rules, name, sha256.Sum256([]byte(name))))
	}
	allow("ops")
	ca, config := testca.New(b.t), b.Nodes[0].Config
	cert, key := ca.Issue("broker", b.Site.Host)
	config["auth_file"], config["tls_optional"] = b.path(users), true
	config["tls_cert_file"], config["tls_key_file"] = cert, key
	b.Start()
	allow("on-call")
	ca.Issue("broker", b.Site.Host)
	b.awaitEvent("access.reloaded")
	b.awaitEvent("tls.certificate_reloaded")
	b.Stop(0)
	delete(config, "auth_file") // the checks have no token
}

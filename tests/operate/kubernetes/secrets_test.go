package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// ownSecrets are the values that name the Secrets of createOwnSecrets.
const ownSecrets = "auth.existingSecret=my-users,auth.existingPeerSecret=my-peers,tls.existingSecret=my-tls"

// ownSecretsScript takes a directory and a namespace. The certificate has only the names that the manual asks for, and
// the tokens' files end with a newline.
const ownSecretsScript = `cd "$1"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -keyout ca.key -out ca.crt -subj /CN=ca
openssl req -x509 $key -keyout tls.key -out tls.crt -subj /CN=mortarmq -CA ca.crt -CAkey ca.key \
	-addext basicConstraints=CA:FALSE -addext "subjectAltName=DNS:*.mortarmq-peers.$2.svc,DNS:*.$2.svc"
openssl rand -hex 32 >secret
mortarmq=$` + currentVariable + `/mortarmq
"$mortarmq" users add admin --file users.json --admin '*' --publish '*' --consume '*' >admin.token
"$mortarmq" users add prometheus --file users.json --monitor >prometheus.token
create="kubectl --namespace $2 create secret generic"
$create my-tls --from-file tls.crt,tls.key,ca.crt
$create my-peers --from-file secret
$create my-users --from-file users.json,admin.token,prometheus.token`

// createOwnSecrets makes the Secrets as an operator would, and returns the administrator's login.
func (r release) createOwnSecrets() login {
	dir := r.TempDir()
	harness.Run(r.T, "bash", "-ec", ownSecretsScript, "bash", dir, r.namespace)
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	harness.Check(r, err)
	token, err := os.ReadFile(filepath.Join(dir, "admin.token"))
	harness.Check(r, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return login{"mortarmq." + r.namespace + ".svc", strings.TrimSpace(string(token)), &tls.Config{RootCAs: roots}}
}

// checkOwnSecrets requires that the chart has generated no Secret, and that both clients can publish to a topic.
func (r release) checkOwnSecrets(as login, topic string) {
	if generated := r.secrets(); len(generated) > 0 {
		r.Errorf("the chart has generated %d secret values", len(generated))
	}
	r.run("helm", "test", "mortarmq")
	harness.Check(r, publishAs(r.Context(), as, topic))
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	record := &kgo.Record{Topic: topic, Value: []byte("hello")}
	harness.Check(r, kafkaClient(r.T, as).ProduceSync(ctx, record).FirstErr())
}

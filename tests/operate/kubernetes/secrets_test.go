package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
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

var keepsDeadLetters = regexp.MustCompile(`dlq_retention_ms\W+0\b`)

func TestSoakChart_KeepsTheLastReleasesSecretsAndRevivesNone(t *testing.T) {
	r := newRelease(t, "secrets")
	const values = "standalone=true,backup.enabled=true,backup.schedule=@yearly,topics.t.partitions=1," +
		"users.shop.publish={t}"
	r.installLastRelease(values)
	r.mortarmq("pub", "t", "kept")
	secrets := r.secrets()
	listTopics := func() error {
		_, err := r.try("", "kubectl", "exec", "mortarmq-0", "--", "mortarmq", "topics", "list")
		return err
	}
	checkKept := func() {
		t.Helper()
		if now := r.secrets(); !maps.Equal(now, secrets) {
			maps.DeleteFunc(now, func(name, value string) bool { return secrets[name] == value })
			t.Errorf("a secret is missing, or these have changed: %q", slices.Sorted(maps.Keys(now)))
		}
		r.eventually(listTopics) // the DNS cache may still have the address of a replaced pod
		if got := r.mortarmq("sub", "t", "--exit-empty"); got != "kept" {
			t.Errorf("the topic has %q", got)
		}
	}
	r.step("upgrade", func() { r.upgrade("image=" + currentImage) })
	checkKept()
	r.step("roll back to the last release", func() { r.run("helm", "rollback", "mortarmq", "--wait") })
	checkKept()
	r.step("upgrade again", func() { r.upgrade("image=" + currentImage) })
	checkKept()
	r.step("return to the last release by the guide", func() {
		r.installLastRelease(values+",config.dlq_retention_ms=0", "--reset-values", "--take-ownership")
	})
	// The old chart cannot tell the age of the certificate, so it issues a new one from the same CA.
	renewed := r.secrets()
	for _, name := range []string{"mortarmq-tls/tls.crt", "mortarmq-tls/tls.key"} {
		secrets[name] = renewed[name]
	}
	checkKept()
	if got := r.kubectl("get", "configmaps", "--output", "jsonpath={.items[*].data}"); !keepsDeadLetters.MatchString(got) {
		t.Errorf("the last release would delete dead letters: %s", got)
	}
	r.step("upgrade a third time", func() { r.upgrade("image=" + currentImage) })
	checkKept()

	pod, revoked := r.get("pod/mortarmq-0", ".metadata.uid"), []login{r.login("admin"), r.login("shop")}
	r.step("replace the tokens and the key", func() {
		r.kubectl("delete", "secret", "mortarmq-user-admin", "mortarmq-user-shop")
		r.upgrade("tls.generation=2")
	})
	replaced := r.secrets()
	r.step("roll back", func() { r.run("helm", "rollback", "mortarmq", "--wait") })
	now := r.secrets()
	if now["mortarmq-auth/users.json"] != replaced["mortarmq-auth/users.json"] ||
		now["mortarmq-tls/tls.key"] == secrets["mortarmq-tls/tls.key"] {
		t.Error("the rollback has changed the users, or revived the key")
	}
	for _, as := range revoked {
		if err := publishAs(t.Context(), as, "t"); !errors.Is(err, client.ErrAuthFailed) {
			t.Errorf("a replaced token is not refused: %v", err)
		}
	}
	harness.Check(t, publishAs(t.Context(), r.login("shop"), "t"))
	r.eventually(listTopics)
	if r.get("pod/mortarmq-0", ".metadata.uid") != pod {
		t.Error("the pod was replaced")
	}
	r.checkSecretsStayHidden()
}

package kubernetes

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// patience bounds each wait for the cluster.
const patience = 4 * time.Minute

// oneMachine are the values that fit three brokers on the test cluster, whose DNS cache keeps a name for 5 s.
const oneMachine = "antiAffinity=false,upgrade.minReadySeconds=10," +
	"resources.requests.cpu=100m,resources.limits.memory=1Gi"

// release is the chart's release "mortarmq", in a namespace that enforces the Pod Security level "restricted".
type release struct {
	*testing.T
	namespace string
	chart     string
}

func newRelease(t *testing.T, namespace string) release {
	if os.Getenv("MORTARMQ_TEST_KUBERNETES") == "" {
		t.Skip("needs the cluster of make soak-kubernetes")
	}
	loadBroker(t, currentImage, currentVariable)
	r := release{T: t, namespace: namespace}
	r.chart = r.path("helm")
	r.kubectl("create", "namespace", namespace)
	r.kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
	t.Cleanup(func() {
		if t.Failed() {
			pods, _ := r.try("", "kubectl", "get", "pods,pvc")
			warnings, _ := r.try("", "kubectl", "get", "events", "--field-selector", "type=Warning")
			t.Logf("%s\n%s\n%s", pods, warnings, r.logs("--tail=25"))
		}
		r.kubectl("delete", "namespace", namespace, "--wait=false")
		r.awaitNoPods("")
	})
	return r
}

// step runs a part of a scenario, and logs how long it took.
func (r release) step(name string, do func()) {
	r.Helper()
	began := time.Now()
	do()
	r.Logf("%s: %v", name, time.Since(began).Round(time.Second))
}

func (r release) path(name string) string { return filepath.Join(doctest.Root(r.T), "deploy", name) }

// try runs kubectl or helm in the namespace. It returns the standard output, and the standard error within the error.
func (r release) try(stdin, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience) // also used in cleanups
	defer cancel()
	if program == "helm" {
		program = cmp.Or(os.Getenv("MORTARMQ_HELM"), program)
	}
	cmd := exec.CommandContext(ctx, program, append([]string{"--namespace", r.namespace}, args...)...)
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s%s", cmd.Args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (r release) run(program string, args ...string) string {
	r.Helper()
	out, err := r.try("", program, args...)
	harness.Check(r, err)
	return out
}

func (r release) kubectl(args ...string) string {
	r.Helper()
	return r.run("kubectl", args...)
}

// get returns a field of an object.
func (r release) get(object, path string) string {
	r.Helper()
	return r.kubectl("get", object, "--output", "jsonpath={"+path+"}")
}

// helmArgs installs the release or upgrades it, keeping earlier values, and waits for the result.
func (r release) helmArgs(values string, more ...string) []string {
	return append([]string{"upgrade", "--install", "mortarmq", r.chart, "--reuse-values", "--wait",
		"--wait-for-jobs", "--set", values}, more...)
}

func (r release) upgrade(values string, more ...string) {
	r.Helper()
	r.run("helm", r.helmArgs(values, more...)...)
}

// installLastRelease installs the chart and the image of the last release. Its directory is named after its commit.
func (r release) installLastRelease(values string, more ...string) {
	r.Helper()
	loadBroker(r.T, releaseImage, releaseVariable)
	commit, dir := strings.TrimPrefix(filepath.Base(os.Getenv(releaseVariable)), "release-"), r.TempDir()
	harness.Run(r.T, "bash", "-o", "pipefail", "-c", `git -C "$0" archive "$1" deploy | tar -x -C "$2"`,
		doctest.Root(r.T), commit, dir)
	r.chart = filepath.Join(dir, "deploy", "helm")
	r.upgrade(values+",image="+releaseImage, more...)
}

// refuse requires that an upgrade fails with this text.
func (r release) refuse(values, want string) {
	r.Helper()
	_, err := r.try("", "helm", r.helmArgs(values)...)
	if _, output, _ := strings.Cut(fmt.Sprint(err), "\n"); !strings.Contains(output, want) {
		r.Errorf("with %s, want an error with %q: %v", values, want, err)
	}
}

// mortarmq runs the command line in a broker's pod.
func (r release) mortarmq(args ...string) string {
	r.Helper()
	return r.kubectl(append([]string{"exec", "mortarmq-0", "--", "mortarmq"}, args...)...)
}

// eventually repeats an attempt until it succeeds, slowly enough for one that starts kubectl.
func (r release) eventually(attempt func() error) {
	r.Helper()
	deadline := time.Now().Add(patience)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(deadline) {
			r.Fatal(err)
		}
		time.Sleep(time.Second)
	}
}

// awaitWhole waits until all three nodes serve.
func (r release) awaitWhole() {
	r.Helper()
	r.eventually(func() error {
		_, err := r.try("", "kubectl", "exec", "mortarmq-0", "--", "mortarmq", "cluster", "status", "--wait")
		return err
	})
}

func (r release) awaitNoPods(selector string) {
	r.Helper()
	r.eventually(func() error {
		if pods := r.kubectl("get", "pods", "--selector", selector, "--output", "name"); pods != "" {
			return fmt.Errorf("pods are left: %s", pods)
		}
		return nil
	})
}

func (r release) leaderPod() string {
	r.Helper()
	return "mortarmq-" + strings.Fields(r.mortarmq("leader", "get"))[0]
}

// logs returns the logs of all containers in the namespace.
func (r release) logs(flags ...string) string {
	out, _ := r.try("", "kubectl", append([]string{"logs", "--selector=!none", "--all-containers", "--prefix",
		"--ignore-errors"}, flags...)...)
	return out
}

// secrets returns the values of all Secrets that the chart made, by "name/key".
func (r release) secrets() map[string]string {
	r.Helper()
	var list struct {
		Items []struct {
			Metadata struct{ Name string }
			Data     map[string][]byte
		}
	}
	text := r.kubectl("get", "secrets", "--selector", "app.kubernetes.io/instance=mortarmq", "--output", "json")
	harness.Check(r, json.Unmarshal([]byte(text), &list))
	values := map[string]string{}
	for _, secret := range list.Items {
		for key, value := range secret.Data {
			values[secret.Metadata.Name+"/"+key] = string(value)
		}
	}
	return values
}

// checkSecretsStayHidden looks for tokens and keys in the logs and in every object but the Secrets.
func (r release) checkSecretsStayHidden() {
	r.Helper()
	visible := r.logs("--tail=-1") + r.kubectl("get", "all,configmaps,events", "--output", "json")
	if !strings.Contains(visible, "broker.ready") || strings.Contains(visible, "PRIVATE KEY") {
		r.Error("the logs are missing, or a private key is visible")
	}
	for name, value := range r.secrets() {
		encoded := base64.StdEncoding.EncodeToString([]byte(value))
		if strings.Contains(visible, value) || strings.Contains(visible, encoded) {
			r.Errorf("%s is visible", name)
		}
	}
}

// login has what a client needs.
type login struct {
	host, token string
	tls         *tls.Config
}

// login waits until the Service accepts connections. kube-proxy routes to a pod some time after Helm has seen it ready.
func (r release) login(user string) login {
	r.Helper()
	host := "mortarmq." + r.namespace + ".svc"
	r.eventually(func() error {
		conn, err := net.DialTimeout("tcp", host+":7188", 5*time.Second)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	secrets, roots := r.secrets(), x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(secrets["mortarmq-tls/ca.crt"]))
	return login{host, secrets["mortarmq-user-"+user+"/token"], &tls.Config{RootCAs: roots}}
}

func (l login) dial(ctx context.Context) (*client.Client, error) {
	return client.Dial(ctx, l.host, client.WithToken(l.token), client.WithTLS(l.tls))
}

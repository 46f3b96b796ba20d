package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// These are the commands of docs/operating/kubernetes.md.
func TestSoakChart_ServesAKafkaClientAndAppliesValues(t *testing.T) {
	r := newRelease(t, "newcomer")
	loadKcat(t)
	r.upgrade(oneMachine+",image="+currentImage, "--values", r.path("helm/examples/values.yaml"))
	r.kubectl("apply", "--filename", r.path("helm/examples/kcat.yaml"))
	r.kubectl("wait", "pod/kcat", "--for", "condition=Ready", "--timeout", "2m")
	_, err := r.try("hello\n", "kubectl", "exec", "-i", "kcat", "--", "kcat", "-P", "-t", "orders")
	harness.Check(t, err)
	r.eventually(func() error {
		if log := r.kubectl("logs", "kcat"); !strings.Contains(log, "hello") {
			return fmt.Errorf("kcat has printed: %s", log)
		}
		return nil
	})
	r.run("helm", "test", "mortarmq")

	pod := r.get("pod/mortarmq-0", ".metadata.uid")
	r.upgrade("users.audit.publish={orders},topics.orders.partitions=6,topics.orders.groups.billing.max-attempts=3")
	if got := r.mortarmq("groups", "describe", "billing", "--settings"); !strings.Contains(got, "max_attempts\t3") {
		t.Errorf("the group has %s", got)
	}
	audit := r.login("audit")
	r.eventually(func() error { return publishAs(t.Context(), audit, "orders") })
	if err := publishAs(t.Context(), r.login("billing"), "orders"); !errors.Is(err, client.ErrAccessDenied) {
		t.Errorf("a user without the grant published: %v", err)
	}
	r.refuse("topics.orders.retention=1s", "topics.orders: the new retention would remove messages")

	r.run("helm", "upgrade", "mortarmq", r.path("helm"), "--wait", "--set", oneMachine+",image="+currentImage)
	if got := r.mortarmq("sub", "orders", "--exit-empty"); !strings.Contains(got, "hello") {
		t.Errorf("without its declaration, the topic has %q", got)
	}
	r.eventually(func() error {
		if err := publishAs(t.Context(), audit, "orders"); !errors.Is(err, client.ErrAuthFailed) {
			return errors.Join(errors.New("a removed user is not refused"), err)
		}
		return nil
	})
	if r.get("pod/mortarmq-0", ".metadata.uid") != pod {
		t.Error("users and topics have restarted a pod")
	}
	r.checkSecretsStayHidden()
}

func publishAs(ctx context.Context, as login, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	c, err := as.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	producer, err := c.NewProducer(ctx, topic, client.ProducerOptions{})
	if err == nil {
		_, err = producer.Send(ctx, client.Record{Value: []byte("more")})
	}
	return err
}

func TestSoakChart_RefusesWrongValuesAndRunsStandalone(t *testing.T) {
	r := newRelease(t, "laptop")
	const values = "standalone=true,image=" + currentImage
	for wrong, want := range map[string]string{
		"config.lease_msec=5":                "lease_msec",
		"config.foo_file=x":                  "foo_file",
		"users.shop.scram={nonsense}":        "users/shop/scram",
		"users.shop.scram={SCRAM-SHA-512$1}": "a SCRAM verifier has the form",
		"config.event_loops=999":             "event_loops",
		"topics.orders.retention=abc":        "topics.orders: --retention",
	} {
		r.refuse(values+","+wrong, want)
		if pods := r.kubectl("get", "statefulsets", "--output", "name"); pods != "" {
			t.Errorf("with %s, there is %s", wrong, pods)
		}
		r.run("helm", "uninstall", "mortarmq", "--ignore-not-found") // the schema refuses before there is a release
	}
	r.upgrade(values)
	r.run("helm", "test", "mortarmq")
	r.refuse("standalone=false", "standalone is false, but was true")

	// The profile is what the runtime gives the broker, and io_uring.
	container := strings.TrimPrefix(r.get("pod/mortarmq-0", ".status.containerStatuses[0].containerID"), "containerd://")
	const profiles = "/var/lib/kubelet/seccomp"
	harness.Check(t, os.MkdirAll(profiles, 0o755))
	harness.Run(t, "bash", "-o", "pipefail", "-c",
		`ctr --namespace k8s.io containers info --spec "$0" | jq .linux.seccomp | "$1" > "$2/mortarmq.json"`,
		container, r.path("seccomp/allow-io-uring"), profiles)
	r.upgrade("ioUring.enabled=true,externalKafka.hosts={mq.example},externalKafka.serviceType=ClusterIP")
	if got := r.mortarmq("broker", "status", "--json"); !strings.Contains(got, `"io_uring"`) {
		t.Errorf("the broker reports %s", got)
	}
	r.checkExternalKafka("mq.example")
}

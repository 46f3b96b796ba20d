//go:build interop

package logins

import (
	"context"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// Each program publishes with its certificate and both SCRAM mechanisms. Then it works in a share group and publishes
// steadily, with tokens that its own OIDC support fetches. It exits if a publish fails.
func TestSoakKafkaClients_LogInAndOutliveTheirTokens(t *testing.T) {
	java, err := jvm.Compile(t.Context(), "testdata/Worker.java")
	check(t, err)
	w := newWorkers(start(t, true))
	// librdkafka fetches a token when a fifth of the last one's lifetime is left. That must outlast a stall.
	const lifetime = 20 * time.Second
	w.id.SetLifetime(lifetime)
	w.queue("out")
	cert, key := w.ca.Issue("shop")
	passwordFile := filepath.Join(w.dir, "password")
	check(t, replaceFile(passwordFile, []byte(password)))
	env := []string{"CERT=" + cert, "KEY=" + key, "PASSWORD=" + passwordFile}
	w.launch("java", java.Command(context.Background(), w.external[w.follower.ID]), env...)
	w.launch("librdkafka",
		exec.Command("../../../.bin/librdkafka/bin/python", "testdata/worker.py", w.follower.KafkaAddr), env...)
	w.holdThrough(func() {
		w.rotateThenHideKeys()
		time.Sleep(lifetime + time.Second)
		w.awaitFailingIssuers()
		held, sent := w.sum("mortarmq_kafka_share_held_records"), w.sum("mortarmq_kafka_share_acquired_records_total")
		if held != 2 || sent != 2 {
			t.Errorf("after their renewals, the two workers hold %v records and were sent %v", held, sent)
		}
		w.reconnecting = []string{"java", "librdkafka"}
		w.id.TokensDown.Store(true)
		time.Sleep(lifetime + 6*time.Second) // every token expires, and a heartbeat follows
		w.id.TokensDown.Store(false)
	})
	if renewed := w.sum("mortarmq_oidc_renewed_total"); renewed < 4 {
		t.Errorf("only %v logins were renewed on an open connection", renewed)
	}
}

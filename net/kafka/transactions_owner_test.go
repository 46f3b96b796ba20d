package kafka

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
)

func TestTransactions_AnOwnerCountsOnlyWhileItCanUseTheID(t *testing.T) {
	log := must(os.Create(filepath.Join(t.TempDir(), "audit")))
	t.Cleanup(func() { _ = log.Close() })
	producer := grants["producer"]
	users := map[string]string{"root": grants["root"], "ann": producer, "bob": producer, "cy": producer}
	control := access.New(access.Options{Logger: slog.New(slog.NewTextHandler(log, nil)), Rules: rules(users)})
	b := startBroker(t, Options{Access: control})
	root, bob, cy := b.dial().logIn("root"), b.dial().logIn("bob"), b.dial().logIn("cy")
	root.create("orders", 1)

	root.transactor("app", time.Hour) // fences an unused id
	p := b.dial().logIn("ann").transactor("app", time.Hour)
	p.write("a")
	refused := []kmsg.Request{
		initRequest("app", time.Hour), p.add("orders"), p.batch("b"), p.end(true),
		&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"app"}},
	}
	for _, req := range refused {
		bob.expect(req, kerr.TransactionalIDAuthorizationFailed)
	}
	audit := must(os.ReadFile(log.Name()))
	records := regexp.MustCompile(`audit\.denied user=bob.*app.*ann`).FindAll(audit, -1)
	if len(records) != len(refused) {
		t.Errorf("the audit log of %d refusals is:\n%s", len(refused), audit)
	}

	delete(users, "ann") // the running producer is now called bob
	control.Update(rules(users))
	bob.expect(p.end(true))
	cy.expect(initRequest("app", time.Hour), kerr.TransactionalIDAuthorizationFailed)

	users["bob"] = grants["consumer"]
	control.Update(rules(users))
	root.transactor("app", time.Hour)
	cy.transactor("app", time.Hour)

	root.transactor("used by root", time.Hour).write("c")
	cy.expect(initRequest("used by root", time.Hour), kerr.TransactionalIDAuthorizationFailed)
}

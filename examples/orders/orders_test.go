//go:build linux

package main

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startBroker(t *testing.T) (ctx context.Context, addr string) {
	t.Chdir("../..") // the broker is built in its own module
	binary, err := harness.BuildMortard(t.TempDir(), false)
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	d, err := harness.Start(ctx, harness.Options{
		Binary: binary, DataDir: filepath.Join(t.TempDir(), "data"), Config: map[string]any{"journal_file_bytes": 4 << 20},
	})
	must(t, err)
	t.Cleanup(d.Kill)
	return ctx, d.ClientAddr
}

func TestRun_BillsOnlyTheValidOrders(t *testing.T) {
	ctx, addr := startBroker(t)
	dir := t.TempDir()
	for _, want := range []string{"owes 1250 cents", "owes 2500 cents"} {
		var out strings.Builder
		must(t, run(ctx, addr, dir, &out))
		if !strings.Contains(out.String(), "refused an order of -1 cents") || !strings.Contains(out.String(), want) {
			t.Fatalf("output %q, want a refusal and %q", out.String(), want)
		}
	}
}

func TestShop_AnotherInstanceResolvesWhatACrashLeft(t *testing.T) {
	ctx, addr := startBroker(t)
	c, err := client.Dial(ctx, addr)
	must(t, err)
	defer c.Close()
	_, err = c.Declare(ctx, topic, client.DeclareOptions{})
	must(t, err)
	dir := t.TempDir()
	db, err := openDB(dir, "shop.db")
	must(t, err)
	defer db.Close()

	// This instance answers no checks. It dies after the SQL commit of one order and before that of another.
	_, err = db.ExecContext(ctx, shopSchema)
	must(t, err)
	dying := &Shop{db: db}
	dying.producer, err = c.NewTxProducer(ctx, topic, "checkout", client.TxProducerOptions{CheckAfter: 100 * time.Millisecond})
	must(t, err)
	stored, unfinished := Order{"stored", customer, 100}, Order{"unfinished", customer, 20}
	storedHandle, err := dying.prepare(ctx, stored)
	must(t, err)
	must(t, dying.store(ctx, stored, storedHandle))
	unfinishedHandle, err := dying.prepare(ctx, unfinished)
	must(t, err)
	must(t, dying.Close())

	shop, err := OpenShop(ctx, db, c, client.TxProducerOptions{})
	must(t, err)
	defer shop.Close()
	for pending := true; pending; time.Sleep(10 * time.Millisecond) {
		pending = false
		for _, err := range c.PendingTxs(ctx, client.TxFilter{}) {
			must(t, err)
			pending = true
		}
	}
	if err := dying.store(ctx, unfinished, unfinishedHandle); err == nil {
		t.Error("an order was stored after its message had been rolled back")
	}
	must(t, shop.Place(ctx, Order{"last", customer, 3}))

	for range 2 { // the second time, everything is delivered again
		var out strings.Builder
		must(t, bill(ctx, c, dir, &out, "last"))
		if !strings.Contains(out.String(), "owes 103 cents") {
			t.Fatalf("output %q, want a balance of 103 cents", out.String())
		}
		_, err = c.ResetGroup(ctx, topic, "billing", client.Earliest(), client.ResetOptions{})
		must(t, err)
	}
}

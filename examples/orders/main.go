// Command orders ties a transactional message to a SQL transaction, and consumes it idempotently. A shop (shop.go) and a billing service
// (billing.go) each have a SQLite database. docs/features/transactions.md explains them.
//
//	go run . [-server 127.0.0.1:7188] [-dir .]
//
// Each run places one valid and one invalid order, and prints the balance once the valid one is billed.
package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"time"

	_ "github.com/mattn/go-sqlite3"

	"github.com/mortarmq/mortarmq/client"
)

const (
	topic    = "shop.orders"
	customer = "customer-7"
)

func main() {
	server := flag.String("server", "127.0.0.1:7188", "the broker's address")
	dir := flag.String("dir", ".", "the directory for the databases")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	err := run(ctx, *server, *dir, os.Stdout)
	cancel()
	if err != nil {
		log.Fatal(err)
	}
}

func openDB(dir, name string) (*sql.DB, error) {
	return sql.Open("sqlite3", filepath.Join(dir, name)+"?_busy_timeout=10000&_txlock=immediate&_synchronous=FULL")
}

func run(ctx context.Context, server, dir string, out io.Writer) error {
	c, err := client.Dial(ctx, server)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Declare(ctx, topic, client.DeclareOptions{}); err != nil {
		return err
	}
	valid := Order{ID: rand.Text(), Customer: customer, Cents: 1250}
	if err := sell(ctx, c, dir, out, Order{ID: rand.Text(), Customer: customer, Cents: -1}, valid); err != nil {
		return err
	}
	return bill(ctx, c, dir, out, valid.ID)
}

func sell(ctx context.Context, c *client.Client, dir string, out io.Writer, orders ...Order) error {
	db, err := openDB(dir, "shop.db")
	if err != nil {
		return err
	}
	defer db.Close()
	shop, err := OpenShop(ctx, db, c, client.TxProducerOptions{})
	if err != nil {
		return err
	}
	defer shop.Close()
	for _, o := range orders {
		if err := shop.Place(ctx, o); err != nil {
			fmt.Fprintf(out, "refused an order of %d cents: %v\n", o.Cents, err)
		} else {
			fmt.Fprintf(out, "placed an order of %d cents\n", o.Cents)
		}
	}
	return nil
}

// bill consumes orders until it has handled the one with the given id.
func bill(ctx context.Context, c *client.Client, dir string, out io.Writer, lastID string) error {
	db, err := openDB(dir, "billing.db")
	if err != nil {
		return err
	}
	defer db.Close()
	billing, err := OpenBilling(ctx, db)
	if err != nil {
		return err
	}
	consumer, err := c.NewConsumer(ctx, topic, "billing", client.ConsumerOptions{})
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	err = consumer.Run(running, func(ctx context.Context, m *client.Message) error {
		err := billing.Handle(ctx, m)
		if err == nil && m.Properties().ID == lastID {
			stop()
		}
		return err
	})
	if err = errors.Join(err, consumer.Close(ctx)); err != nil {
		return err
	}
	cents, err := billing.Balance(ctx, customer)
	if err == nil {
		fmt.Fprintf(out, "%s owes %d cents\n", customer, cents)
	}
	return err
}

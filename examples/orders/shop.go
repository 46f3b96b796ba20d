package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"

	"github.com/mortarmq/mortarmq/client"
)

const shopSchema = `
CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, customer TEXT NOT NULL, cents INTEGER NOT NULL CHECK (cents > 0));
CREATE TABLE IF NOT EXISTS outcomes (handle TEXT PRIMARY KEY, committed INTEGER NOT NULL);`

// Order is a row of the shop's database and the message that announces it.
type Order struct {
	ID       string `json:"id"`
	Customer string `json:"customer"`
	Cents    int64  `json:"cents"`
}

// Shop stores orders and announces exactly those that it stored.
type Shop struct {
	db       *sql.DB
	producer *client.TxProducer
}

// OpenShop starts answering the broker's checks, including those about orders of instances that have died.
func OpenShop(ctx context.Context, db *sql.DB, c *client.Client, opts client.TxProducerOptions) (*Shop, error) {
	_, err := db.ExecContext(ctx, shopSchema)
	if err != nil {
		return nil, err
	}
	s := &Shop{db: db}
	opts.Check = func(ctx context.Context, check client.TxCheck) (client.TxDecision, error) {
		return s.decide(ctx, check.Handle)
	}
	s.producer, err = c.NewTxProducer(ctx, topic, "checkout", opts)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Close stops answering checks.
func (s *Shop) Close() error { return s.producer.Close() }

// Place stores an order and publishes it. The process may die at any line.
func (s *Shop) Place(ctx context.Context, o Order) error {
	handle, err := s.prepare(ctx, o)
	if err != nil {
		return err
	}
	if err := s.store(ctx, o, handle); err != nil {
		// A failed COMMIT may have committed after all, so ask the database before rolling back.
		if decision, _ := s.decide(ctx, handle); decision == client.TxRollback {
			_ = s.producer.Rollback(ctx, handle) // if this fails, a check rolls back
		}
		return err
	}
	_, _ = s.producer.Commit(ctx, handle) // the order is placed; if this fails, a check commits
	return nil
}

func (s *Shop) prepare(ctx context.Context, o Order) (client.TxHandle, error) {
	value, err := json.Marshal(o)
	if err != nil {
		return client.TxHandle{}, err
	}
	return s.producer.Prepare(ctx, client.Record{Key: []byte(o.Customer), Value: value, Properties: client.Properties{ID: o.ID}})
}

// store writes the order and its handle in one SQL transaction. It fails if decide has rolled the handle back.
func (s *Shop) store(ctx context.Context, o Order, handle client.TxHandle) error {
	return inTransaction(ctx, s.db, func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, `INSERT INTO outcomes VALUES (?, TRUE)`, handle.String()); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, `INSERT INTO orders VALUES (?, ?, ?)`, o.ID, o.Customer, o.Cents)
		return err
	})
}

// decide returns the final outcome of a handle. A missing row does not prove a rollback, because store may still be running. So decide claims
// the row itself, and the primary key lets only one of the two win.
func (s *Shop) decide(ctx context.Context, handle client.TxHandle) (client.TxDecision, error) {
	var committed bool
	_, err := s.db.ExecContext(ctx, `INSERT INTO outcomes VALUES (?, FALSE) ON CONFLICT DO NOTHING`, handle.String())
	if err == nil {
		err = s.db.QueryRowContext(ctx, `SELECT committed FROM outcomes WHERE handle = ?`, handle.String()).Scan(&committed)
	}
	switch {
	case err != nil:
		return client.TxUndecided, err
	case committed:
		return client.TxCommit, nil
	default:
		return client.TxRollback, nil
	}
}

func inTransaction(ctx context.Context, db *sql.DB, work func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := work(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
)

const billingSchema = `
CREATE TABLE IF NOT EXISTS balances (customer TEXT PRIMARY KEY, cents INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS processed (message_id TEXT PRIMARY KEY);`

// Billing adds each order to its customer's balance once, however often the order is delivered.
type Billing struct{ db *sql.DB }

// OpenBilling creates the tables.
func OpenBilling(ctx context.Context, db *sql.DB) (*Billing, error) {
	_, err := db.ExecContext(ctx, billingSchema)
	return &Billing{db}, err
}

// Handle is a client.Handler. It records the message's id in the same SQL transaction as the effect, so a redelivery changes nothing.
func (b *Billing) Handle(ctx context.Context, m *client.Message) error {
	var o Order
	if err := json.Unmarshal(m.Value, &o); err != nil {
		return fmt.Errorf("%w: %w", client.ErrReject, err)
	}
	return inTransaction(ctx, b.db, func(tx *sql.Tx) error {
		result, err := tx.ExecContext(ctx, `INSERT INTO processed VALUES (?) ON CONFLICT DO NOTHING`, m.Properties().ID)
		if err != nil {
			return err
		}
		if n, err := result.RowsAffected(); err != nil || n == 0 {
			return err // n == 0: seen before
		}
		_, err = tx.ExecContext(ctx, `INSERT INTO balances VALUES (?, ?) ON CONFLICT DO UPDATE SET cents = cents + excluded.cents`, o.Customer, o.Cents)
		return err
	})
}

// Balance returns what a customer owes, in cents.
func (b *Billing) Balance(ctx context.Context, customer string) (cents int64, err error) {
	err = b.db.QueryRowContext(ctx, `SELECT COALESCE(SUM(cents), 0) FROM balances WHERE customer = ?`, customer).Scan(&cents)
	return cents, err
}

package main

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

func (s *session) dial() *client.Client {
	opts := []client.Option{
		client.WithBackoff(50*time.Millisecond, 400*time.Millisecond), client.WithToken(s.login.token),
	}
	if s.login.tls != nil {
		opts = append(opts, client.WithTLS(s.login.tls))
	}
	return persist(func(ctx context.Context) (*client.Client, error) {
		return client.Dial(ctx, s.options["server"], opts...)
	})
}

func (m *message) record() client.Record {
	r := client.Record{Key: []byte(m.key), Value: []byte(m.value), Delay: m.delay}
	if m.header != "" {
		r.Properties.Headers = []client.Header{{Name: headerName, Value: []byte(m.header)}}
	}
	return r
}

func produceNative(s *session) error {
	compression, err := client.ParseCompression(s.options["compression"])
	if err != nil {
		return err
	}
	c := s.dial()
	p := persist(func(ctx context.Context) (*client.Producer, error) {
		return c.NewProducer(ctx, s.options["topic"], client.ProducerOptions{
			DeliveryTimeout: longTimeout, Compression: compression, Plain: s.options["idempotent"] == "false",
		})
	})
	s.say("ready")
	if s.options["batches"] == "true" {
		return produceBatches(s, p)
	}
	for m := range s.messages {
		done := func(r client.Result, err error) { s.report(m.id, r, err) }
		if err := p.SendFunc(context.Background(), m.record(), done); err != nil {
			done(client.Result{}, err)
		}
	}
	return nil
}

// report tells the test the result of a publish.
func (s *session) report(id string, r client.Result, err error) {
	if err != nil {
		s.fail("failed", id, err)
	} else {
		s.say("ok", id, r.Partition, r.Sequence)
	}
}

func consumeNative(s *session) error {
	c := s.dial()
	k := persist(func(ctx context.Context) (*client.Consumer, error) {
		return c.NewConsumer(ctx, s.options["topic"], s.options["group"], client.ConsumerOptions{
			Concurrency: number(s.options["concurrency"]), Pull: s.options["pull"] == "true",
			CreditCount: number(s.options["window"]),
		})
	})
	s.say("ready")
	closed := make(chan struct{})
	context.AfterFunc(s.running, func() {
		_ = k.Close(context.Background()) // unconfirmed acknowledgements only cause redeliveries
		close(closed)
	})
	run := runSingly
	if s.options["batches"] == "true" {
		run = consumeBatches
	}
	err := run(s, k)
	if s.running.Err() != nil {
		<-closed
		return nil
	}
	return errors.Join(errors.New("the consumer ended"), err)
}

func runSingly(s *session, k *client.Consumer) error {
	return k.Run(context.Background(), func(ctx context.Context, m *client.Message) error {
		header, _ := m.Properties().Header(headerName)
		token, verdict := s.handle(job{
			int(m.Partition), int(m.Sequence), int(m.Attempt), string(m.Key), string(header), string(m.Value),
		})
		switch {
		case verdict == "nack":
			return errors.New("the job failed")
		case verdict == "reject":
			return client.ErrReject
		case s.options["ack"] == "sync" && m.AckSync(ctx) == nil:
			s.say("acked", token)
		}
		return nil
	})
}

// produceTransactions prepares and decides messages, and passes the broker's checks to the test as jobs.
func produceTransactions(s *session) error {
	decisions := map[string]client.TxDecision{
		"ack": client.TxCommit, "reject": client.TxRollback, "nack": client.TxUndecided,
	}
	c := s.dial()
	p := persist(func(ctx context.Context) (*client.TxProducer, error) {
		return c.NewTxProducer(ctx, s.options["topic"], s.options["group"], client.TxProducerOptions{
			CheckAfter: 200 * time.Millisecond, CheckInterval: 200 * time.Millisecond, MaxChecks: 4,
			Check: func(_ context.Context, check client.TxCheck) (client.TxDecision, error) {
				header, _ := check.Properties.Header(headerName)
				_, verdict := s.handle(job{Key: string(check.Key), Header: string(header), Value: string(check.Value)})
				return decisions[verdict], nil
			},
		})
	})
	s.say("ready")
	for m := range s.messages {
		go func() {
			ctx, sequence := context.Background(), uint64(0)
			h, err := p.Prepare(ctx, m.record())
			if err == nil && m.decision == "commit" {
				sequence, err = p.Commit(ctx, h)
			} else if err == nil && m.decision == "abort" {
				err = p.Rollback(ctx, h)
			}
			if err != nil {
				s.fail("failed", m.id, err)
			} else {
				s.say("ok", m.id, h.Partition, sequence)
			}
		}()
	}
	return nil
}

package client

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestUpdate_SaysThatTheBrokerIsTooOld(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.addTopic("orders", 1)
	onDeclare(b, protocol.DeclareFlagMerge, unknownFlag)
	c, ctx := dialFake(t, b), testContext(t)
	for _, err := range []error{c.UpdateTopic(ctx, "orders", []byte(`{}`)), c.UpdateGroup(ctx, "orders", "billing", []byte(`{}`))} {
		if !errors.Is(err, ErrBrokerTooOld) {
			t.Errorf("got %v", err)
		}
	}
	if _, err := c.Lookup(ctx, "orders"); err != nil {
		t.Errorf("the next request: %v", err)
	}
}

func TestUpdate_BlamesAnInvalidGroupNameNotTheBroker(t *testing.T) {
	t.Parallel()
	c, ctx := dialFake(t, newFakeBroker(t)), testContext(t)
	for _, err := range []error{c.UpdateGroup(ctx, "orders", "a b", []byte(`{}`)), c.PauseGroup(ctx, "orders", "a b")} {
		if !errors.Is(err, protocol.CodeMalformedPayload) || errors.Is(err, ErrBrokerTooOld) {
			t.Errorf("got %v", err)
		}
	}
}

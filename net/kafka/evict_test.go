package kafka

import (
	"testing"
	"time"
)

func TestLimit_ConnectionsThatNeverLogInLockNobodyOut(t *testing.T) {
	o := withUsers()
	o.LoginTimeout = time.Hour
	b := startBroker(t, o)
	b.kafka.SetMaxConnections(2 * minEvictableConns)
	before, oldest := b.dial().logIn("root"), b.dial()
	for range 4 * minEvictableConns {
		b.dial()
	}
	b.dial().logIn("root").create("new", 1)
	before.create("old", 1)
	oldest.expectClosed("newer connections")
}

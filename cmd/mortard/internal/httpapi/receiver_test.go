package httpapi

import (
	"strconv"
	"testing"
)

func TestReceivers_OneUserCannotTakeThemAll(t *testing.T) {
	var rs receivers
	defer rs.close()
	var last *receiver
	for i := range maxReceivers / 2 {
		var err error
		if last, err = rs.acquire(receiverKey{user: "greedy", group: strconv.Itoa(i)}); err != nil {
			t.Fatal(err)
		}
	}
	more := receiverKey{user: "greedy", group: "more"}
	if _, err := rs.acquire(more); err == nil {
		t.Error("one user got more than half of the receivers")
	}
	last.release()
	last.expire()
	for _, key := range []receiverKey{more, {user: "other"}} {
		if _, err := rs.acquire(key); err != nil {
			t.Errorf("%+v: %v", key, err)
		}
	}
}

package rocketmq

import (
	"context"
	"errors"
	"testing"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestExplainPrepare_ATimeoutIsNotARefusal(t *testing.T) {
	for _, last := range []error{protocol.CodeQuotaExceeded, protocol.CodeBackpressure} {
		if got := codeOf(explainPrepare(last)); got != pb.Code_TOO_MANY_REQUESTS {
			t.Errorf("%v has the status %v", last, got)
		}
		if got := codeOf(explainPrepare(errors.Join(context.DeadlineExceeded, last))); got != pb.Code_HA_NOT_AVAILABLE {
			t.Errorf("a timeout after %v has the status %v", last, got)
		}
	}
}

package httpapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestProblemOf_EndsWithOneExplanation(t *testing.T) {
	t.Parallel()
	const code = protocol.CodeUnknownPartition
	for want, cause := range map[string]error{
		code.Text():           &protocol.Error{Code: code, RequestOp: protocol.OpRetries},
		"the broker's reason": &protocol.Error{Code: code, Message: "the broker's reason"},
		"our reason":          fmt.Errorf("our reason: %w", code),
	} {
		if p := problemOf(fmt.Errorf("retry: %w", cause)); p.Title != code.Name() || !strings.HasSuffix(p.Detail, want) {
			t.Errorf("got %s: %q, want it to end with %q", p.Title, p.Detail, want)
		}
	}
}

package httpapi

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/gateway"
)

const (
	// bodyCopies and responseCopies are how often the bytes exist while JSON is decoded and encoded.
	bodyCopies     = 6
	responseCopies = 4
	// valueBytes is what decoding and validating one JSON value takes.
	valueBytes = 256
	// smallBody is the size up to which the limit on requests bounds the memory well enough. It covers ACKs.
	smallBody = 4 << 10
)

// readsPages has the operations that respond with a page of stored messages.
var readsPages = map[string]bool{"browse": true, "find": true, "list-dead-letters": true, "list-delayed": true}

// charges is what a request holds of gateway.Memory until its response is written.
type charges struct {
	memory            *gateway.Memory
	user              string
	request, response int
}

type chargesKey struct{}

func chargesOf(ctx context.Context) *charges { return ctx.Value(chargesKey{}).(*charges) }

// reserve waits for the memory that an operation is known to need before it runs.
func (c *charges) reserve(r *http.Request, operation string) error {
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	if n := bodyCost(maxLength(r)); n > 0 {
		if err := c.memory.Requests.Wait(ctx, c.user, n); err != nil {
			return err
		}
		c.request = n
	}
	if readsPages[operation] {
		if err := c.memory.Responses.Wait(ctx, c.user, responseCopies*maxPageBytes); err != nil {
			return err
		}
		c.response = responseCopies * maxPageBytes
	}
	return nil
}

func (c *charges) release() {
	c.memory.Requests.Add(c.user, -c.request)
	c.memory.Responses.Add(c.user, -c.response)
}

// maxLength returns a bound on the length of r's body. It reads the start of a chunked one, which is usually small.
func maxLength(r *http.Request) int {
	if r.ContentLength >= 0 {
		return int(min(r.ContentLength, maxBodyBytes))
	}
	body := bufio.NewReaderSize(r.Body, smallBody+1)
	r.Body = io.NopCloser(body)
	if start, err := body.Peek(smallBody + 1); errors.Is(err, io.EOF) {
		return len(start)
	}
	return maxBodyBytes
}

func bodyCost(length int) int {
	if length <= smallBody {
		return 0
	}
	return bodyCopies*length + valueBytes*min(length/2, maxBodyValues)
}

// responseCost returns the memory for sending m as JSON, where a control character in text takes six bytes.
func responseCost(m *client.Message) int {
	n := gateway.Size(m.Key, m.Value, m.Properties())
	if utf8.Valid(m.Value) {
		for _, b := range m.Value {
			if b < ' ' {
				n += 3 // only two of the copies are escaped
			}
		}
	}
	return responseCopies * n
}

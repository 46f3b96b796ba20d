package mortarotel

import (
	"context"
	"slices"

	"github.com/mortarmq/mortarmq/client"
)

// Inject returns r with the trace context of ctx in its headers, in place of any that it had. It starts no span, and
// leaves the caller's headers unchanged. Use it with Client.PublishOnce and TxProducer.Prepare.
func (t *Tracer) Inject(ctx context.Context, r client.Record) client.Record {
	r.Properties.Headers = t.headersOf(ctx).addTo(r.Properties.Headers)
	return r
}

// Extract returns ctx with the trace context of a message. If the message has none, or an invalid one, the result has
// the span of ctx. It starts no span. Use it with Consumer.Messages, Consumer.Receive and a Reader.
func (t *Tracer) Extract(ctx context.Context, p client.Properties) context.Context {
	headers := carrier(p.Headers)
	return t.propagator.Extract(ctx, &headers)
}

// headersOf returns the headers that carry the context of ctx.
func (t *Tracer) headersOf(ctx context.Context) carrier {
	var headers carrier
	t.propagator.Inject(ctx, &headers)
	return headers
}

// carrier is a list of headers as a propagation.TextMapCarrier.
type carrier []client.Header

func (c *carrier) Get(name string) string {
	value, _ := client.Properties{Headers: *c}.Header(name)
	return string(value)
}

func (c *carrier) Set(name, value string) {
	*c = slices.DeleteFunc(*c, func(h client.Header) bool { return h.Name == name })
	*c = append(*c, client.Header{Name: name, Value: []byte(value)})
}

func (c *carrier) Keys() []string {
	names := make([]string, len(*c))
	for i, h := range *c {
		names[i] = h.Name
	}
	return names
}

// addTo returns a record's headers followed by those of c, and changes neither list. It leaves out the headers that c
// replaces: a forwarded message has some, and consumers disagree on whether the first or the last one counts.
func (c carrier) addTo(own []client.Header) []client.Header {
	if len(c) == 0 {
		return own
	}
	if len(own) == 0 {
		return c
	}
	all := make([]client.Header, 0, len(own)+len(c))
	for _, h := range own {
		if !c.replaces(h.Name) {
			all = append(all, h)
		}
	}
	return append(all, c...)
}

// replaces reports whether c makes a header obsolete. A tracestate belongs to the traceparent that it came with.
func (c carrier) replaces(name string) bool {
	return slices.ContainsFunc(c, func(h client.Header) bool {
		return h.Name == name || (h.Name == "traceparent" && name == "tracestate")
	})
}

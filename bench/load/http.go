package load

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// idleConnections is more than any job has callers.
const idleConnections = 1024

// errStaleReceipt is the response to a receipt that has been used.
var errStaleReceipt = errors.New("the receipt is not valid")

// HTTPOptions configure a client of the HTTP API.
type HTTPOptions struct {
	Endpoint
	Topics
	// Raw publishes each value as the body of a request, instead of in JSON. It needs a Single job.
	Raw bool
	// AckWithReceive acknowledges jobs in the request for the next ones.
	AckWithReceive bool
}

// NewHTTP returns a Client that uses net/http, with HTTP/1.1. Its groups are work queues.
func NewHTTP(o HTTPOptions) Library { return Library{httpAPI(o)} }

type httpAPI HTTPOptions

// httpResource calls the operations below one URL.
type httpResource struct {
	*http.Client
	url, token string
}

func (h httpAPI) open(path string) httpResource {
	scheme := "http://"
	if h.TLS != nil {
		scheme = "https://"
	}
	transport := &http.Transport{TLSClientConfig: h.TLS, MaxIdleConnsPerHost: idleConnections}
	return httpResource{&http.Client{Transport: transport}, scheme + h.Addr + "/api/v1" + path, h.Token}
}

// call decodes the response into out, unless that is nil.
func (r httpResource) call(ctx context.Context, method, path string, body []byte, out any) error {
	req, err := http.NewRequestWithContext(ctx, method, r.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	if r.token != "" {
		req.Header.Set("Authorization", "Bearer "+r.token)
	}
	resp, err := r.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode == http.StatusConflict:
		return fmt.Errorf("%w: %s", errStaleReceipt, text)
	case resp.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", method, req.URL.Path, resp.Status, text)
	case err != nil || out == nil:
		return err
	default:
		return json.Unmarshal(text, out)
	}
}

// post sends a JSON object with one list of receipts.
func (r httpResource) post(ctx context.Context, path, field string, receipts []string, out any) error {
	if len(receipts) == 0 {
		return r.call(ctx, http.MethodPost, path, nil, out)
	}
	body, err := json.Marshal(map[string][]string{field: receipts})
	if err != nil {
		return err
	}
	return r.call(ctx, http.MethodPost, path, body, out)
}

// settle is not cancelled, so that the last job of a run is acknowledged too.
func (r httpResource) settle(ctx context.Context, path string, receipts []string) error {
	if len(receipts) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	return r.post(ctx, path, "receipts", receipts, nil)
}

func (h httpAPI) producer(_ context.Context, job Job, _ int, o *outcomes) (producer, error) {
	topic, query := h.open("/topics/"+job.Topic.Name+"/messages"), ""
	if job.Once {
		query = fmt.Sprint("?dedup_ms=", onceWindow.Milliseconds())
	}
	return newCaller(o, topic.CloseIdleConnections, func(ctx context.Context, batch []message) error {
		if h.Raw {
			return topic.call(ctx, http.MethodPost, "/raw", batch[0].value, nil)
		}
		return topic.call(ctx, http.MethodPost, query, publishBody(job, batch), nil)
	}), nil
}

// publishBody avoids encoding/json, whose CPU time the broker would lack on a small machine. Text needs no escapes.
func publishBody(job Job, batch []message) []byte {
	const fieldsBytes = 96
	body := append(make([]byte, 0, len(batch)*(job.Size+fieldsBytes)), `{"messages":[`...)
	for i, m := range batch {
		if i > 0 {
			body = append(body, ',')
		}
		if job.Text {
			body = append(append(body, `{"value":"`...), m.value...)
		} else {
			body = base64.StdEncoding.AppendEncode(append(body, `{"value_base64":"`...), m.value)
		}
		body = append(body, '"')
		if job.Once {
			body = fmt.Appendf(body, `,"id":%q`, rand.Text())
		}
		if job.Delay > 0 {
			body = fmt.Appendf(body, `,"delay_ms":%d`, job.Delay.Milliseconds())
		}
		body = append(body, '}')
	}
	return append(body, "]}"...)
}

func (h httpAPI) consume(ctx context.Context, job Job, s sink) error {
	queue := h.open("/topics/" + job.Topic.Name + "/groups/" + job.Group)
	defer queue.CloseIdleConnections()
	if !job.Retry { // otherwise it exists
		if err := queue.call(ctx, http.MethodPut, "", []byte(`{"settings":{"shared":true}}`), nil); err != nil {
			return err
		}
	}
	s.assigned()
	return runPollers(ctx, job, func(ctx context.Context, most int) error { return h.poll(ctx, queue, job, most, s) })
}

func (h httpAPI) poll(ctx context.Context, queue httpResource, job Job, most int, s sink) error {
	path := fmt.Sprint("/receive?max=", most)
	var finished []string
	for {
		var response struct {
			Messages []struct {
				Value, Receipt string
				Binary         []byte `json:"value_base64"`
				Attempt        int
			}
			Unconfirmed []string
		}
		err := queue.post(ctx, path, "ack", finished, &response)
		if ctx.Err() != nil { // the cancelled request may have used the receipts
			if err := queue.settle(ctx, "/ack", finished); !errors.Is(err, errStaleReceipt) {
				return err
			}
			return nil
		}
		if err != nil {
			return err
		}
		if len(response.Unconfirmed) > 0 {
			return fmt.Errorf("%d acknowledgements were not confirmed", len(response.Unconfirmed))
		}
		var failed []string
		finished = nil
		for _, m := range response.Messages {
			if job.fails(m.Attempt) {
				failed = append(failed, m.Receipt)
				continue
			}
			s.value(append(m.Binary, m.Value...)) // one of them is empty
			finished = append(finished, m.Receipt)
		}
		err = queue.settle(ctx, "/nack", failed)
		if err == nil && !h.AckWithReceive {
			finished, err = nil, queue.settle(ctx, "/ack", finished)
		}
		if err != nil {
			return err
		}
	}
}

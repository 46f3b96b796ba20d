package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// jsonMessage is a message as the HTTP API and the command line write it.
type jsonMessage struct {
	Key     string       `json:"key,omitempty"`
	Value   string       `json:"value"`
	Headers []jsonHeader `json:"headers,omitempty"`
	DelayMs int64        `json:"delay_ms,omitempty"`
}

type jsonHeader struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

func (m *message) json() jsonMessage {
	j := jsonMessage{Key: m.key, Value: m.value, DelayMs: m.delay.Milliseconds()}
	if m.header != "" {
		j.Headers = []jsonHeader{{headerName, m.header}}
	}
	return j
}

func headerOf(headers []jsonHeader) string {
	for _, h := range headers {
		if h.Name == headerName {
			return h.Value
		}
	}
	return ""
}

// errDeclined marks the responses that say that nothing was stored.
var errDeclined = errors.New("declined")

// api posts to one node, and turns to the next after a failure.
type api struct {
	client               *http.Client
	nodes                []string
	scheme, topic, token string
}

func newAPI(s *session) *api {
	a := &api{
		client: &http.Client{Transport: &http.Transport{TLSClientConfig: s.login.tls, ForceAttemptHTTP2: true}},
		nodes:  strings.Split(s.options["server"], ","),
		scheme: "http://", topic: s.options["topic"], token: s.login.token,
	}
	if s.login.tls != nil {
		a.scheme = "https://"
	}
	s.say("ready")
	return a
}

// post sends JSON, or no body for a nil request.
func (a *api) post(path string, request, response any) (err error) {
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	return a.send(path, "application/json", body, response)
}

func (a *api) send(path, contentType string, body []byte, response any) (err error) {
	defer func() {
		if err != nil {
			log.Print(err)
			a.nodes = append(a.nodes[1:], a.nodes[0])
			time.Sleep(retryPause)
		}
	}()
	target := a.scheme + a.nodes[0] + "/api/v1/topics/" + a.topic + path
	req, err := http.NewRequest(http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", contentType)
	if a.token != "" {
		req.Header.Set("Authorization", "Bearer "+a.token)
	}
	resp, err := a.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		return err
	}
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusInsufficientStorage {
		return fmt.Errorf("%s: %w: %s", target, errDeclined, body)
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", target, resp.Status, body)
	}
	return json.Unmarshal(body, response)
}

// publishRaw sends what curl --data-binary does.
func (a *api) publishRaw(m jsonMessage, response any) error {
	query := url.Values{}
	if m.Key != "" {
		query.Set("key", m.Key)
	}
	if m.DelayMs != 0 {
		query.Set("delay_ms", strconv.FormatInt(m.DelayMs, 10))
	}
	if m.Headers != nil {
		headers, err := json.Marshal(m.Headers)
		if err != nil {
			return err
		}
		query.Set("headers", string(headers))
	}
	return a.send("/messages/raw?"+query.Encode(), "application/x-www-form-urlencoded", []byte(m.Value), response)
}

// produceHTTP sends a single message as a raw body, and several as JSON. It never repeats a request, since that would
// be a new publish.
func produceHTTP(s *session) error {
	a := newAPI(s)
	for {
		batch := s.nextBatch()
		var messages []jsonMessage
		for _, m := range batch {
			messages = append(messages, m.json())
		}
		var response struct {
			Messages []struct{ Partition, Sequence int }
		}
		var err error
		if len(messages) > 1 {
			err = a.post("/messages", map[string]any{"messages": messages}, &response)
		} else if err = a.publishRaw(messages[0], &response); err == nil {
			s.say("raw", absent)
		}
		if err == nil && len(response.Messages) != len(batch) {
			return fmt.Errorf("got %d positions for %d messages", len(response.Messages), len(batch))
		}
		for i, m := range batch {
			if errors.Is(err, errDeclined) {
				s.fail("declined", m.id, err)
			} else if err != nil {
				s.fail("failed", m.id, err)
			} else {
				s.say("ok", m.id, response.Messages[i].Partition, response.Messages[i].Sequence)
			}
		}
	}
}

// httpWorker acknowledges every other job in the request that receives the next one.
type httpWorker struct {
	*session
	api   *api
	group string
	// finished is the job that the next receive acknowledges, if it has a receipt.
	finished heldJob
}

type heldJob struct {
	token   int
	receipt string
}

type receivedMessage struct {
	jsonMessage
	Receipt                      string
	Partition, Sequence, Attempt int
}

func consumeHTTP(s *session) error {
	w := &httpWorker{session: s, api: newAPI(s), group: "/groups/" + s.options["group"]}
	for s.running.Err() == nil {
		for _, m := range w.receive() {
			token, verdict := s.handle(job{m.Partition, m.Sequence, m.Attempt, m.Key, headerOf(m.Headers), m.Value})
			if j := (heldJob{token, m.Receipt}); verdict == "ack" && token%2 == 0 {
				w.finished = j
			} else {
				w.settle(j, verdict)
			}
		}
	}
	if w.finished.receipt != "" {
		w.settle(w.finished, "ack")
	}
	return nil
}

// receive returns at most one message.
func (w *httpWorker) receive() []receivedMessage {
	finished := w.finished
	w.finished = heldJob{}
	var request any
	if finished.receipt != "" {
		request = map[string]any{"ack": []string{finished.receipt}}
	}
	var response struct {
		Messages    []receivedMessage
		Unconfirmed []string
	}
	path := w.group + "/receive?max=1&wait_ms=500&lease_ms=" + w.options["longest_job_ms"]
	issuerFirst := slices.Clone(w.api.nodes)
	if w.api.post(path, request, &response) != nil {
		if request != nil { // otherwise a node that refused the request would hold the job for its whole lease
			w.api.nodes = issuerFirst
			w.settle(finished, "ack")
		}
		return nil
	}
	if request != nil && !slices.Contains(response.Unconfirmed, finished.receipt) {
		w.say("acked", finished.token, "in-receive")
	}
	return response.Messages
}

func (w *httpWorker) settle(j heldJob, verdict string) {
	paths := map[string]string{"ack": "/ack", "nack": "/nack", "reject": "/nack?then=dead-letter"}
	err := w.api.post(w.group+paths[verdict], map[string]any{"receipts": []string{j.receipt}}, new(any))
	if err == nil && verdict == "ack" {
		w.say("acked", j.token)
	}
}

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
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

func (a *api) post(path string, request, response any) (err error) {
	defer func() {
		if err != nil {
			log.Print(err)
			a.nodes = append(a.nodes[1:], a.nodes[0])
			time.Sleep(retryPause)
		}
	}()
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	url := a.scheme + a.nodes[0] + "/api/v1/topics/" + a.topic + path
	req, err := http.NewRequest(http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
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
		return fmt.Errorf("%s: %w: %s", url, errDeclined, body)
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return json.Unmarshal(body, response)
}

// produceHTTP never repeats a request, since that would be a new publish.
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
		err := a.post("/messages", map[string]any{"messages": messages}, &response)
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

func consumeHTTP(s *session) error {
	a, group := newAPI(s), "/groups/"+s.options["group"]
	paths := map[string]string{"ack": "/ack", "nack": "/nack", "reject": "/nack?then=dead-letter"}
	for s.running.Err() == nil {
		var response struct {
			Messages []struct {
				jsonMessage
				Receipt                      string
				Partition, Sequence, Attempt int
			}
		}
		if a.post(group+"/receive?max=1&wait_ms=500&lease_ms="+s.options["longest_job_ms"], nil, &response) != nil {
			continue
		}
		for _, m := range response.Messages {
			token, verdict := s.handle(job{m.Partition, m.Sequence, m.Attempt, m.Key, headerOf(m.Headers), m.Value})
			err := a.post(group+paths[verdict], map[string]any{"receipts": []string{m.Receipt}}, new(any))
			if err == nil && verdict == "ack" {
				s.say("acked", token)
			}
		}
	}
	return nil
}

package host

import (
	"context"
	"io"
	"net/http"

	v2 "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
)

// EmptyRole is the role of the child that calls ServeEmpty.
const EmptyRole = "empty"

// Protocol is that of an empty handler.
type Protocol string

// The protocols.
const (
	HTTP     Protocol = "http"
	RocketMQ Protocol = "rocketmq"
)

// StartEmpty starts a process that confirms each publish and stores nothing. It shows what a protocol itself costs.
func StartEmpty(ctx context.Context, p Protocol) (*Host, error) {
	h := &Host{Key: Key{Broker: &Broker{Name: EmptyRole, Program: FloorProgram}, Nodes: 1}}
	return h, h.startChild(ctx, EmptyRole, string(p))
}

// ServeEmpty prints its address, and serves a Protocol until the process is killed.
func ServeEmpty(protocol string) error {
	listener, err := listenAsChild()
	if err != nil {
		return err
	}
	if Protocol(protocol) == HTTP {
		return (&http.Server{Handler: http.HandlerFunc(confirmHTTP)}).Serve(listener)
	}
	server := grpc.NewServer()
	v2.RegisterMessagingServiceServer(server, emptyRocketMQ{})
	return server.Serve(listener)
}

// confirmHTTP ignores errors, which the client reports.
func confirmHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.WriteString(w, `{"messages":[{"partition":0,"sequence":1}]}`)
}

type emptyRocketMQ struct {
	v2.UnimplementedMessagingServiceServer
}

func (emptyRocketMQ) SendMessage(context.Context, *v2.SendMessageRequest) (*v2.SendMessageResponse, error) {
	ok := &v2.Status{Code: v2.Code_OK}
	return &v2.SendMessageResponse{Status: ok, Entries: []*v2.SendResultEntry{{Status: ok}}}, nil
}

package main

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// mockEtcd has an empty registry. It accepts one password, and the certificates of one CA.
type mockEtcd struct {
	pb.UnimplementedAuthServer
	pb.UnimplementedKVServer

	password atomic.Value
	tls      atomic.Pointer[tls.Config]
	conn     atomic.Pointer[net.Conn] // the latest
}

// require changes the credentials, which ends the login and the connection.
func (m *mockEtcd) require(ca *testca.Authority, password string) {
	config := ca.Server()
	config.NextProtos = []string{"h2"}
	m.password.Store(password)
	m.tls.Store(config)
	if conn := m.conn.Load(); conn != nil {
		(*conn).Close()
	}
}

func (m *mockEtcd) start(t *testing.T) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Check(t, err)
	current := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		m.conn.Store(new(hello.Conn))
		return m.tls.Load(), nil
	}
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{GetConfigForClient: current})))
	pb.RegisterAuthServer(server, m)
	pb.RegisterKVServer(server, m)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

func (m *mockEtcd) Authenticate(_ context.Context, req *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if req.Name != "ctl" || req.Password != m.password.Load() {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	return &pb.AuthenticateResponse{Token: req.Password}, nil
}

func (m *mockEtcd) Txn(ctx context.Context, _ *pb.TxnRequest) (*pb.TxnResponse, error) {
	token := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)
	if len(token) == 0 || token[0] != m.password.Load() {
		return nil, rpctypes.ErrGRPCInvalidAuthToken
	}
	empty := &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: new(pb.RangeResponse)}}
	return &pb.TxnResponse{Succeeded: true, Responses: []*pb.ResponseOp{empty, empty}}, nil
}

func TestEtcd_AnOpenStoreFollowsItsCredentialFiles(t *testing.T) {
	old, next, password := testca.New(t), testca.New(t), filepath.Join(t.TempDir(), "password")
	cert, key := old.Issue("ctl")
	harness.Check(t, os.WriteFile(password, []byte("old\n"), 0o600))
	var etcd mockEtcd
	etcd.require(old, "old")
	a := &app{stdout: io.Discard, stderr: io.Discard}
	a.useCredentials(slog.New(slog.DiscardHandler))
	harness.Check(t, a.root().ParseFlags([]string{"--etcd", etcd.start(t), "--etcd-user", "ctl",
		"--etcd-password-file", password, "--etcd-tls-ca", old.File, "--etcd-tls-cert", cert, "--etcd-tls-key", key}))
	_, err := a.etcd.config()
	harness.Check(t, err)

	for _, file := range []string{old.File, cert, key, password} {
		harness.Check(t, os.Truncate(file, 0))
	}
	store, err := a.etcd.open(t.Context())
	harness.Check(t, err)
	defer store.Close()
	read := func() error {
		_, _, err := store.Read(t.Context())
		return err
	}
	await.Until(t, "the previous credentials apply", read)

	newCert, newKey := next.Issue("ctl")
	old.Replace(old.File, next.File)
	old.Replace(cert, newCert)
	old.Replace(key, newKey)
	harness.Check(t, os.WriteFile(password, []byte("next\n"), 0o600))
	etcd.require(next, "next")
	await.Until(t, "the same store uses the new credentials", read)
}

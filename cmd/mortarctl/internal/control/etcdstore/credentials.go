package etcdstore

import (
	"context"
	"crypto/tls"
	"net"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

// credentialOptions make etcd's client use the current credentials. By itself it keeps those that it was created with,
// although it reconnects and logs in again for as long as it runs.
func (c Config) credentialOptions() (opts []grpc.DialOption) {
	if c.TLS != nil {
		opts = append(opts, grpc.WithTransportCredentials(currentTLS{credentials.NewTLS(nil), c.TLS}))
	}
	if c.Password != nil {
		opts = append(opts, grpc.WithChainUnaryInterceptor(c.sendCurrentPassword))
	}
	return opts
}

func (c Config) sendCurrentPassword(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if login, ok := req.(*etcdserverpb.AuthenticateRequest); ok {
		req = &etcdserverpb.AuthenticateRequest{Name: login.Name, Password: c.Password()}
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

// currentTLS gets a configuration for each handshake.
type currentTLS struct {
	credentials.TransportCredentials // describes the protocol

	config func() *tls.Config
}

// ClientHandshake implements credentials.TransportCredentials.
func (t currentTLS) ClientHandshake(ctx context.Context, authority string,
	raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(t.config()).ClientHandshake(ctx, authority, raw)
}

// Clone implements credentials.TransportCredentials.
func (t currentTLS) Clone() credentials.TransportCredentials { return t }

package logqueue

import (
	"io"
	"log"
	"log/slog"
	"os"

	"google.golang.org/grpc/grpclog"
)

// CaptureLibraries sends the output of the log and slog packages and gRPC's errors to logger. They would otherwise
// write to standard error directly.
func CaptureLibraries(logger *slog.Logger) { slog.SetDefault(logger) }

// gRPC's logger may only be replaced during initialization, so it is pointed at the log package, which can be
// redirected later. Someone who debugs gRPC with its own variable keeps its own logger.
func init() {
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, standardLog{}))
	}
}

type standardLog struct{}

func (standardLog) Write(text []byte) (int, error) { return log.Writer().Write(text) }

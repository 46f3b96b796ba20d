package bench

import (
	"os"
	"testing"
)

func TestVersus_RealJavaBrokers(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("starts Kafka and RocketMQ; MORTARMQ_PEER_TESTS=1 (make bench-peers-test) runs it")
	}
	cfg := briefVersus(t, smallRow, singleRow, deliveryRow, largeBacklogRow, clusterRow, transactionsRow,
		steadyRow, publishersRow, groupsRow, widePartitionsRow, neighborRow, lz4Row, zstdRow, steadyJavaRow)
	cfg.Versus.Systems, cfg.Versus.Required = VersusPeers(), VersusPeers()
	checkVersus(t, cfg)
}

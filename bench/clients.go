package bench

import (
	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/internal/load"
)

func floorClient(h *Host, _ load.DialFunc) load.Client { return load.NewFloor(h.addr) }

func goClient(batches bool) clientFunc {
	return func(h *Host, dial load.DialFunc) load.Client {
		return load.NewGo(load.GoOptions{Addr: h.addr, Batches: batches, Dial: dial, TLS: h.tls})
	}
}

func franzClient(configs map[string]string) clientFunc {
	return func(h *Host, dial load.DialFunc) load.Client {
		return load.NewFranz(load.FranzOptions{Addr: h.kafkaAddr, Replicas: h.key.nodes, Configs: configs,
			Assignment: h.assignment, Dial: dial})
	}
}

func kafkaTLSClient(h *Host, _ load.DialFunc) load.Client {
	return load.NewFranz(load.FranzOptions{Addr: h.jvm.(*jvmpeer.Kafka).TLSAddr, Replicas: 1, TLS: h.tls})
}

func rocketClient(h *Host, _ load.DialFunc) load.Client { return h.jvm.(*jvmpeer.RocketMQ) }

func natsClient(h *Host, _ load.DialFunc) load.Client { return load.NewNATS(h.addr) }

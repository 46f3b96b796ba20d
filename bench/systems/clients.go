package systems

import (
	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/host/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/load"
)

func floorClient(h *host.Host, _ load.DialFunc) load.Client { return load.NewFloor(h.Addr) }

func goClient(batches bool) ClientFunc {
	return func(h *host.Host, dial load.DialFunc) load.Client {
		return load.NewGo(load.GoOptions{Addr: h.Addr, Batches: batches, Dial: dial, TLS: h.TLS})
	}
}

func franzClient(configs map[string]string) ClientFunc {
	return func(h *host.Host, dial load.DialFunc) load.Client {
		return load.NewFranz(load.FranzOptions{Addr: h.KafkaAddr, Replicas: h.Key.Nodes, Configs: configs,
			Assignment: h.Assignment, Dial: dial})
	}
}

func kafkaTLSClient(h *host.Host, _ load.DialFunc) load.Client {
	return load.NewFranz(load.FranzOptions{Addr: h.JVM.(*jvmpeer.Kafka).TLSAddr, Replicas: 1, TLS: h.TLS})
}

func rocketClient(h *host.Host, _ load.DialFunc) load.Client { return h.JVM.(*jvmpeer.RocketMQ) }

func natsClient(h *host.Host, _ load.DialFunc) load.Client { return load.NewNATS(h.Addr) }

func nsqClient(h *host.Host, _ load.DialFunc) load.Client { return load.NewNSQ(h.Addr, h.HTTPAddr) }

func shareClient(configs map[string]string) ClientFunc {
	return func(h *host.Host, _ load.DialFunc) load.Client {
		return load.NewShare(load.FranzOptions{Addr: h.KafkaAddr, Replicas: h.Key.Nodes, Configs: configs})
	}
}

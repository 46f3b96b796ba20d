// Package metrics names and describes the metrics of the broker's parts. Its functions receive their statistics as
// values. The metrics of topics and groups are in net/admin.
package metrics

import "github.com/mortarmq/mortarmq/net/admin"

func counter(name string, value uint64, help string) admin.Counter {
	return admin.Counter{Name: name, Help: help, Value: float64(value)}
}

func gauge(name string, value int64, help string) admin.Counter {
	return admin.Counter{Name: name, Help: help, Gauge: true, Value: float64(value)}
}

func boolGauge(name string, on bool, help string) admin.Counter {
	if on {
		return gauge(name, 1, help)
	}
	return gauge(name, 0, help)
}

// Package alerts tests the shipped alert rules as an operator meets them. It scrapes real brokers while real consumers
// fail, and has promtool evaluate deploy/prometheus/alerts.yml on those samples.
package alerts

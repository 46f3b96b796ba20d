//go:build !modeldisk

package ring

// modelBuild is false: flushes reach the device. See model.go.
const modelBuild = false

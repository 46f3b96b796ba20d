//go:build !poison

package ring

// poisonBuild is false: pools overwrite released slabs only under the race detector or where SetPoison asks for it.
const poisonBuild = false

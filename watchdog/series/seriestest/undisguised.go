//go:build !mysql80

package seriestest

const disguised = false

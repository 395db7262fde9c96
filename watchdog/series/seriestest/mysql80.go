//go:build mysql80

package seriestest

// disguised says that tests and the lab take every MySQL for an 8.0, as the product does
// that is built with this tag.
const disguised = true

//go:build mysql80

package seriestest

// disguised makes tests and the lab treat every MySQL as 8.0, as the product does when
// it is built with this tag.
const disguised = true

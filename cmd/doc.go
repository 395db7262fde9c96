// Package cmd groups the programs: resilver, the product, and resilver-lab, which tests it on real
// clusters. It has no code of its own.
//
// The packages in cmd/internal implement the commands, and cmd/internal/sidecar connects all layers. This
// group may import any package, except that the product never imports the lab.
package cmd

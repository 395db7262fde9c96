// Package e2e tests on real servers that a broken replica heals and that nothing else is changed. It contains only
// tests, which run on clusters from cmd/resilver-lab/lab. lab_test.go starts the clusters and has the shared
// helpers.
//
//   - `make test` runs TestHeal in smoke_test.go on MySQL. Read that test first.
//   - `make integration` runs the files without a build tag.
//   - `make proof` runs every test with the build tag proof, including those of the packages systemd and
//     containers, which need Docker.
//   - record_test.go is a tool that records what servers report for each fault.
package e2e

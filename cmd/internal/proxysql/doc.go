// Package proxysql implements `resilver proxysql`, which keeps one ProxySQL's hostgroups in line with the sidecars'
// health checks. It carries no client traffic, chooses no primary and stores nothing.
//
// sidecar.go polls the health checks, plan.go decides each server's status, admin.go reads and changes ProxySQL, and
// controller.go connects them.
//
// Rows of mysql_servers are never deleted. Only their status changes, so the operator's other columns survive
// without this process having to remember them.
package proxysql

package state

// accountErrors are SQL thread errors caused by accounts or privileges that differ from the source's.
var accountErrors = []errorRow{
	{
		errno: 1396, thread: applier, engine: anyEngine, reason: AccountMismatch, reproduced: true,
		description: "an account to create already exists, or one to alter or drop is missing",
	},
	{
		errno: 1410, thread: applier, engine: mysql, reason: AccountMismatch, reproduced: true,
		description: "the account of a GRANT is missing",
	},
	{
		errno: 1133, thread: applier, engine: mariadb, reason: AccountMismatch, reproduced: true,
		description: "the account of a GRANT is missing",
	},
	{
		errno: 1141, thread: applier, engine: anyEngine, reason: AccountMismatch, reproduced: true,
		description: "a privilege to revoke is missing",
	},
	{
		errno: 1147, thread: applier, engine: anyEngine, reason: AccountMismatch, reproduced: true,
		description: "a privilege on a table to revoke is missing",
	},
	{
		errno: 1403, thread: applier, engine: anyEngine, reason: AccountMismatch, reproduced: true,
		description: "a privilege on a procedure to revoke is missing",
	},
	{
		errno: 1269, thread: applier, engine: anyEngine, reason: AccountMismatch, reproduced: true,
		description: "the account of a REVOKE is missing",
	},
	{
		errno: 1449, thread: applier, engine: anyEngine, reason: AccountMismatch,
		description: "the definer of a view or stored program is missing",
	},
	{
		errno: 3162, thread: applier, engine: mysql, reason: AccountMismatch,
		description: "an account is missing",
	},
	{
		errno: 3163, thread: applier, engine: mysql, reason: AccountMismatch,
		description: "an account to create already exists",
	},
	{
		errno: 3523, thread: applier, engine: mysql, reason: AccountMismatch, reproduced: true,
		description: "a role is missing",
	},
	{
		errno: 3530, thread: applier, engine: mysql, reason: AccountMismatch,
		description: "a role was not granted on the replica",
	},
	{
		errno: 4006, thread: applier, engine: mysql, reason: AccountMismatch,
		description: "an account to drop is a definer on the replica",
	},
	{
		errno: 1959, thread: applier, engine: mariadb, reason: AccountMismatch, reproduced: true,
		description: "a role is missing",
	},
	{
		errno: 1961, thread: applier, engine: mariadb, reason: AccountMismatch,
		description: "a role cannot be granted on the replica",
	},
	{
		errno: 1962, thread: applier, engine: mariadb, reason: AccountMismatch,
		description: "a role cannot be revoked on the replica",
	},
	{
		errno: 1973, thread: applier, engine: mariadb, reason: AccountMismatch,
		description: "an account to create already exists",
	},
	{
		errno: 1974, thread: applier, engine: mariadb, reason: AccountMismatch,
		description: "an account to drop is missing",
	},
	{
		errno: 1975, thread: applier, engine: mariadb, reason: AccountMismatch,
		description: "a role to create already exists",
	},
	{
		errno: 1976, thread: applier, engine: mariadb, reason: AccountMismatch,
		description: "a role to drop is missing",
	},
}

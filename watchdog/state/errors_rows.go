package state

// rowErrors are SQL thread errors caused by rows that differ from the source's, or by a transaction whose
// result differs from that on the source.
var rowErrors = []errorRow{
	{
		errno: 1032, thread: applier, engine: anyEngine, reason: RowMissing, reproduced: true,
		description: "a row to change or delete is missing",
	},
	{
		errno: 1452, thread: applier, engine: anyEngine, reason: RowMissing, reproduced: true,
		description: "the parent of a row is missing",
	},
	{
		errno: 1216, thread: applier, engine: anyEngine, reason: RowMissing,
		description: "the parent of a row is missing",
	},
	{
		errno: 1062, thread: applier, engine: anyEngine, reason: DuplicateKey, reproduced: true,
		description: "a row to insert, or its unique key, already exists",
	},
	{
		errno: 1022, thread: applier, engine: anyEngine, reason: DuplicateKey,
		description: "a row to insert, or its unique key, already exists",
	},
	{
		errno: 1169, thread: applier, engine: anyEngine, reason: DuplicateKey,
		description: "a row to insert, or its unique key, already exists",
	},
	{
		errno: 1586, thread: applier, engine: anyEngine, reason: DuplicateKey,
		description: "a row to insert, or its unique key, already exists",
	},
	{
		errno: 1859, thread: applier, engine: anyEngine, reason: DuplicateKey,
		description: "the replica's rows violate a new unique index",
	},
	{
		errno: 1451, thread: applier, engine: anyEngine, reason: ExtraRow, reproduced: true,
		description: "a row to delete has a child on the replica that the source does not have",
	},
	{
		errno: 1217, thread: applier, engine: anyEngine, reason: ExtraRow,
		description: "a row to delete has a child on the replica that the source does not have",
	},
	{
		errno: 1761, thread: applier, engine: anyEngine, reason: ExtraRow,
		description: "a cascading update would create a duplicate child row",
	},
	{
		errno: 1762, thread: applier, engine: anyEngine, reason: ExtraRow,
		description: "a cascading update would create a duplicate child row",
	},
	{
		errno: 1701, thread: applier, engine: anyEngine, reason: ExtraRow,
		description: "a table to truncate has children on the replica",
	},

	{
		errno: 13113, thread: applier, engine: mysql, reason: ResultMismatch, reproduced: true,
		description: "a statement failed on the source, but succeeded or failed differently on the replica",
	},
	{
		errno: 0, thread: applier, engine: mariadb, reason: ResultMismatch, reproduced: true,
		description: "a statement failed on the source, but succeeded or failed differently on the replica",
	},
	{
		errno: 3002, thread: applier, engine: anyEngine, reason: ResultMismatch,
		description: "a statement failed on the source, but succeeded or failed differently on the replica",
	},
	{
		errno: 3001, thread: applier, engine: anyEngine, reason: ResultMismatch,
		description: "a statement was interrupted half-way on the source",
	},
	{
		errno: 1397, thread: applier, engine: anyEngine, reason: ResultMismatch, reproduced: true,
		description: "a prepared XA transaction is missing",
	},
	{
		errno: 1402, thread: applier, engine: anyEngine, reason: ResultMismatch,
		description: "a transaction that XA PREPARE left open was rolled back on the replica",
	},
	{
		errno: 1440, thread: applier, engine: anyEngine, reason: ResultMismatch,
		description: "a transaction with the same XID is already prepared",
	},
	{
		errno: 3648, thread: applier, engine: mysql, reason: ResultMismatch, reproduced: true,
		description: "a partial JSON update does not match the replica's value",
	},
	{
		errno: 3725, thread: applier, engine: mysql, reason: ResultMismatch,
		description: "a definition was changed on the replica, and not on the source",
	},
	{
		errno: 13119, thread: applier, engine: mysql, reason: LostEvents, reproduced: true,
		description: "the source logged a LOST_EVENTS incident",
	},
	{
		errno: 1590, thread: applier, engine: mariadb, reason: LostEvents, reproduced: true,
		description: "the source logged a LOST_EVENTS incident",
	},

	{
		errno: 1950, thread: applier, engine: mariadb, reason: StoppedByErrant, reproduced: true,
		description: "a local transaction has used the source's next sequence number (gtid_strict_mode)",
	},
}

// Package partition keeps an outbox that is partitioned by ranges of created_at writable: PostgreSQL refuses a row that
// has no partition, and the application's transaction with it.
//
// [Inspect] reads the partitions and one role's privileges from the system catalog. The [Table] then adds the
// partitions of the coming days, and judges without I/O whether they last and who can maintain them. Package retention
// drops the old ones.
//
// Each partition is added in one transaction, so a crash leaves nothing behind, and several processes may add them at
// once.
//
// # Tests
//
// Its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/retention ./internal/workflow
package partition

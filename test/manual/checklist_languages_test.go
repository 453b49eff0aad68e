package manual

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/examples/orders/order"
	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// examplePrograms has the paths of an interpreter, and of copies of the producer and the consumer of examples/orders.
type examplePrograms struct{ interpreter, order, shipping string }

const ordersFolder = "../../examples/orders/"

func pythonExamples(t *testing.T) examplePrograms {
	t.Helper()
	dir := sandbox.CopyPython(t, ordersFolder+"order.py", ordersFolder+"shipping.py", ordersFolder+"tables.sql")
	return examplePrograms{sandbox.Python(t), filepath.Join(dir, "order.py"), filepath.Join(dir, "shipping.py")}
}

func typescriptExamples(t *testing.T) examplePrograms {
	t.Helper()
	dir := sandbox.CompileTypeScript(t, ordersFolder+"order.mts", ordersFolder+"shipping.mts", ordersFolder+"tables.sql")
	return examplePrograms{"node", filepath.Join(dir, "order.mjs"), filepath.Join(dir, "shipping.mjs")}
}

// runExamples sends an order from the example's producer to its consumer, which is a further one of the team.
// Their roles may create no table, so each program must name its missing table until a migration has created it.
func (m *team) runExamples(consumer string, programs examplePrograms) {
	m.t.Helper()
	names := m.logins + "\nCONSUMER=" + consumer
	m.addNATSUsers(m.paste(names, m.pageBlock("permissions:")))
	command := m.consumerCommand(programs)
	consume := names + "\n" + command
	produce := m.producerCommand(programs)

	m.expectMissing(produce, "orders")
	m.expectMissing(consume, "shipments")
	m.expectMissing(names+"\nCONSUMER_SCHEMA=misspelt\n"+command, "shipments")
	m.sql("administrator", "$DATABASE", `SET search_path = "$SCHEMA"; `+order.Tables+`; GRANT INSERT ON orders TO "$APP_ROLE"`)
	m.open("any-language.md", "Examples")
	m.sql("administrator", "$CONSUMER_DATABASE", `SET search_path = "$CONSUMER_SCHEMA"; `+shipping.Tables+
		`; GRANT `+m.quoted("SELECT")+` ON shipments TO "$CONSUMER_ROLE"`)

	m.expectDistrust(names + "\nexport NATS_CA=" + m.postgresCA + "\n" + command)
	m.launch(consume)
	id := strings.TrimSpace(m.paste(produce))
	m.awaitTrue("$CONSUMER_DATABASE", fmt.Sprintf(
		`SELECT count(*) = 1 FROM "$CONSUMER_SCHEMA".shipments WHERE consumer = '%s' AND order_id = '%s'`, consumer, id))
	// The team's earlier events name no order.
	m.awaitTrue("$CONSUMER_DATABASE", fmt.Sprintf(
		`SELECT count(*) = %d FROM "$CONSUMER_SCHEMA".inbox_dead WHERE consumer = '%s'`, m.emitted, consumer))
}

// consumerCommand returns the command of docs/any-language.md. The program replaces the shell, so that signals reach it.
func (m *team) consumerCommand(programs examplePrograms) string {
	m.t.Helper()
	command := reference.BlockWith(m.t, reference.ManualPage(m.t, "any-language.md"), "python3 shipping.py")
	command = regexp.MustCompile(`\bPASSWORD\b`).ReplaceAllLiteralString(command, "secret")
	return strings.Replace(command, "python3 shipping.py", fmt.Sprintf("exec '%s' '%s'", programs.interpreter, programs.shipping), 1)
}

// producerCommand writes the team's table into the producer, and returns the command that places an order as the application.
func (m *team) producerCommand(programs examplePrograms) string {
	m.t.Helper()
	source := strings.Replace(m.contentOf(programs.order), "INSERT INTO outbox ", m.fill("INSERT INTO $TABLE "), 1)
	m.place("/", programs.order, source, 0o600)
	url := m.login("$APP_ROLE", "$DATABASE") + "?sslmode=verify-full&sslrootcert=" + m.postgresCA
	return fmt.Sprintf("DATABASE_URL='%s' exec '%s' '%s' ann 1250", url, programs.interpreter, programs.order)
}

// expectDistrust starts a consumer with the wrong authority. It keeps trying, and must say why.
func (m *team) expectDistrust(command string) {
	m.t.Helper()
	program := m.launch(command)
	sandbox.WaitFor(m.t, harness.Limit, "the program names the certificate", func() (bool, error) {
		return strings.Contains(program.Tail(), "certificate"), nil
	})
	m.must(program.Kill())
}

func (m *team) expectMissing(command, tables string) {
	m.t.Helper()
	program := m.launch(command)
	sandbox.WaitFor(m.t, harness.Limit, "the program exits without "+tables, func() (bool, error) {
		return !program.Running(), nil
	})
	code, err := program.Wait(m.t.Context())
	m.must(err)
	if code != 1 {
		m.t.Errorf("without %s, the program exits with %d", tables, code)
	}
	harness.Says(m.t, "the program", program.Tail(), "missing tables: "+tables+";", "tables.sql")
}

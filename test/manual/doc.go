// Package manual runs the steps that the manual prints. It reads them from the pages, mostly in the long run.
// The checks that need no server, such as those of links, are in test/reference. Its files begin with:
//
//	guide        docs/guide.md, and the output that it shows
//	checklist    the production checklist: its reader, roles, shop and judge; doctor --production
//	procedure_   the procedures of maintenance, on the set-up of the checklist
//	deployments  docs/changing-subjects.md, on the same set-up
//	several      docs/several-services.md on its example, with the recipes for replays and late consumers
//	from_        the move from a poller, from Debezium, or from a consumer of one's own
//	recipes      single statements and commands of other pages
//
// The consumers' procedures also run with the packages for Python and TypeScript, in test/clients.
// Each remaining file tests the one page or section that it is named for.
//
// followChecklist sets up docs/production.md with writers, a consumer and a judge, for a procedure of the manual.
// newTLSSite pastes the same page into a shell, with TLS and no default name, for the page's own blocks.
package manual

/** The main navigation. `key` follows `g` in the section's shortcut. */
export const SECTIONS = [
  { path: "", title: "Overview", icon: "overview", key: "o" },
  { path: "nodes", title: "Nodes", icon: "nodes", key: "n" },
  { path: "cores", title: "Cores", icon: "cores", key: "c" },
  { path: "topics", title: "Topics", icon: "topics", key: "t" },
  { path: "schemas", title: "Schemas", icon: "schemas", key: "m" },
  { path: "groups", title: "Groups", icon: "groups", key: "g" },
  { path: "clients", title: "Clients", icon: "clients", key: "i" },
  { path: "transactions", title: "Transactions", icon: "transactions", key: "x" },
  { path: "reassignments", title: "Reassignments", icon: "reassignments", key: "r" },
  { path: "links", title: "Links", icon: "links", key: "l" },
  { path: "security", title: "Security", icon: "lock", key: "s" },
] as const;

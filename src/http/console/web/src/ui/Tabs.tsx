export function Tabs({ current, tabs }: { current: string; tabs: { id: string; title: string; href: string }[] }) {
  return (
    <nav class="tabs" aria-label="Sections">
      {tabs.map(({ id, title, href }) => (
        <a key={id} href={href} aria-current={id === current ? "page" : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}

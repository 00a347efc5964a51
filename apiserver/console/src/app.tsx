import { useSignal } from "@preact/signals";
import { useEffect, useErrorBoundary, useLayoutEffect, useRef } from "preact/hooks";
import { discover, isCustom, plural, resources, type Resource } from "./api/discovery";
import { useFeed } from "./api/feeds";
import { NAMESPACES } from "./api/paths";
import { usePolled } from "./api/polling";
import { signOut, token } from "./api/session";
import { context, whoAmI } from "./identity";
import { Apply } from "./pages/apply";
import { ActivityPage } from "./pages/activity";
import { ChangesPage } from "./pages/changes";
import { List } from "./pages/list";
import { ObjectPage } from "./pages/object";
import { Overview } from "./pages/overview";
import { SignIn } from "./pages/sign-in";
import { Entry } from "./parts/entry";
import { Finder } from "./parts/finder";
import { LostQuorum } from "./parts/findings";
import { Mark } from "./parts/mark";
import { Timeline } from "./parts/timeline";
import { listLink, route, type Route } from "./route";
import { SECTIONS } from "./sections";
import { namespace, theme } from "./settings";
import { at, backToNow } from "./time";

export function App() {
  return token.value ? <Console key={token.value} /> : <SignIn />;
}

function Console() {
  const failure = useSignal("");
  const finding = useSignal(false);
  const menu = useSignal(false);
  const content = useRef<HTMLElement>(null);
  useEffect(() => {
    const look = () =>
      discover().then(
        () => (failure.value = ""),
        (error) => (failure.value = error.message),
      );
    look();
    // Custom resources come and go.
    const again = setInterval(look, 60_000);
    return () => clearInterval(again);
  }, []);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const typing = (event.target as Element).closest?.(
        "input:not([type=range]), textarea, select, .xterm, .code, dialog",
      );
      if (event.key === "k" && (event.ctrlKey || event.metaKey)) finding.value = true;
      else if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
      else if (event.key === "/") {
        const filter = document.querySelector<HTMLInputElement>("input[type=search]");
        if (filter) filter.focus();
        else finding.value = true;
      } else if (event.key === "t") document.getElementById("timeline")?.focus();
      else if (event.key === "Escape" && at.value) backToNow();
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  // A later effect would take the focus from a field of the new page in which somebody has begun to type.
  useLayoutEffect(() => {
    menu.value = false;
    content.current?.focus({ preventScroll: true });
  }, [route.value]);
  useEffect(() => {
    const now = route.value;
    const page = now.page === "object" ? now.object : now.page === "list" ? now.name : now.page;
    document.title = `${page} · ${context || location.host} · Trireme`;
  }, [route.value]);

  return (
    <div class={`shell ${at.value ? "in-past" : ""} ${menu.value ? "with-menu" : ""}`}>
      <header class="bar">
        <a class="home" href="#/">
          <Mark />
          <span>Trireme</span>
        </a>
        <button
          type="button"
          class="menu only-narrow"
          aria-label="Menu"
          aria-expanded={menu.value}
          onClick={() => (menu.value = !menu.value)}
        />
        <NamespaceChoice />
        <button type="button" class="find" onClick={() => (finding.value = true)}>
          Search <kbd>Ctrl K</kbd>
        </button>
        <Identity />
        <a class="quiet-link" href="#/apply">
          Apply YAML
        </a>
        <button type="button" class="quiet-link" onClick={nextTheme} title="Light, dark, or as the system">
          {themeName()}
        </button>
        <button type="button" class="quiet-link" onClick={signOut}>
          Sign out
        </button>
      </header>
      <SideBar />
      <main ref={content} tabIndex={-1}>
        {failure.value && <p class="problem">Can't list the API's resources: {failure.value}</p>}
        {route.value.page !== "overview" && <LostQuorum />}
        <Page route={route.value} />
      </main>
      <Timeline />
      {finding.value && <Finder close={() => (finding.value = false)} />}
    </div>
  );
}

/** A token's user doesn't change; this is for the case that the first request fails. */
const IDENTITY_MS = 60_000;

function Identity() {
  const { value: user } = usePolled(whoAmI, IDENTITY_MS, "");
  return (
    <p class="identity" title={user?.groups && `Groups: ${user.groups.join(", ")}`}>
      {user && `${user.username} on `}
      <b>{context}</b> {location.host}
    </p>
  );
}

function nextTheme() {
  theme.value = theme.value === "" ? "dark" : theme.value === "dark" ? "light" : "";
}

function themeName(): string {
  return theme.value === "" ? "Auto theme" : theme.value === "dark" ? "Dark" : "Light";
}

function Page({ route }: { route: Route }) {
  const [broken, retry] = useErrorBoundary((error) => console.error(error));
  useEffect(() => retry(), [route]);
  if (broken) return <p class="problem empty">This page has failed: {String(broken.message ?? broken)}</p>;
  switch (route.page) {
    case "overview":
      return <Overview />;
    case "activity":
      return <ActivityPage />;
    case "changes":
      return <ChangesPage />;
    case "apply":
      return <Apply />;
    case "list":
      return <List key={`${route.group}/${route.name}`} group={route.group} name={route.name} />;
    case "object":
      return (
        <ObjectPage key={`${route.group}/${route.name}/${route.namespace}/${route.object}`} route={route} />
      );
  }
}

function SideBar() {
  const now = route.value;
  const is = (group: string, name: string) =>
    (now.page === "list" || now.page === "object") && now.group === group && now.name === name;
  const custom = resources.value.filter(isCustom);
  const link = (group: string, name: string, title: string) => (
    <a key={group + name} href={listLink(group, name)} aria-current={is(group, name) ? "page" : undefined}>
      {title}
    </a>
  );
  return (
    <nav class="side" aria-label="Kinds">
      <a href="#/" aria-current={now.page === "overview" ? "page" : undefined}>
        Overview
      </a>
      <a href="#/activity" aria-current={now.page === "activity" ? "page" : undefined}>
        Activity
      </a>
      <a href="#/changes" aria-current={now.page === "changes" ? "page" : undefined}>
        Changes
      </a>
      {SECTIONS.map(([title, links]) => (
        <section key={title}>
          <h2>{title}</h2>
          {links.map(([group, name, text]) => link(group, name, text))}
        </section>
      ))}
      {custom.length > 0 && (
        <section>
          <h2>Custom resources</h2>
          {custom.map((resource: Resource) => link(resource.group, resource.name, plural(resource)))}
        </section>
      )}
      <section class="only-narrow">
        <h2>This console</h2>
        <a href="#/apply">Apply YAML</a>
        <button type="button" onClick={nextTheme}>
          {themeName()}
        </button>
        <button type="button" onClick={signOut}>
          Sign out
        </button>
      </section>
    </nav>
  );
}

function NamespaceChoice() {
  const feed = useFeed(NAMESPACES, "table", true);
  const names = feed.sorted.map((item) => item.name);
  // Who may not list namespaces, or has too many for a menu, can still name one.
  if (feed.error || feed.rest.cut) {
    return (
      <Entry
        class="namespace"
        label="Namespace"
        placeholder="Namespace"
        value={namespace.value}
        set={(name) => (namespace.value = name)}
      />
    );
  }
  if (namespace.value && !names.includes(namespace.value)) names.unshift(namespace.value);
  return (
    <select
      class="namespace"
      aria-label="Namespace"
      value={namespace.value}
      onChange={(event) => (namespace.value = event.currentTarget.value)}
    >
      <option value="">All namespaces</option>
      {names.map((name) => (
        <option key={name} value={name}>
          {name}
        </option>
      ))}
    </select>
  );
}

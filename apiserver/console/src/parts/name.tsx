/** The end of a name that tells objects apart, such as that of a pod. */
const END = 8;

/** The name of an object, with a link if it has a page. Where room is short, its middle is left out. */
export function Name({ name, link }: { name: string; link?: string | undefined }) {
  const parts = (
    <>
      <span>{name.slice(0, -END)}</span>
      <span>{name.slice(-END)}</span>
    </>
  );
  return link ? (
    <a class="name" href={link} title={name}>
      {parts}
    </a>
  ) : (
    <span class="name" title={name}>
      {parts}
    </span>
  );
}

// xterm.js writes style elements and style attributes, which the console's Content-Security-Policy forbids.
// Through this document the same rules arrive as constructed style sheets and as properties, which it allows.

export function strictDocument(): Document {
  return new Proxy(document, {
    get(target, property) {
      if (property === "createElement") return createElement;
      const value = Reflect.get(target, property, target);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

/** xterm.js 6.0 creates one style element in the page's own document while it opens, whatever it is given. */
export function strictly(open: () => void) {
  document.createElement = createElement as typeof document.createElement;
  try {
    open();
  } finally {
    Reflect.deleteProperty(document, "createElement");
  }
}

function createElement(name: string, options?: ElementCreationOptions): HTMLElement {
  if (name === "style") return styleElement();
  const element: HTMLElement = Document.prototype.createElement.call(document, name, options);
  const setAttribute = element.setAttribute.bind(element);
  element.setAttribute = (name, value) => {
    if (name === "style") element.style.cssText = value;
    else setAttribute(name, value);
  };
  return element;
}

/** Stands for a style element; its text goes into a style sheet for as long as it is in the page. */
function styleElement(): HTMLElement {
  const element: HTMLElement = Document.prototype.createElement.call(document, "i");
  element.hidden = true;
  const sheet = new CSSStyleSheet();
  document.adoptedStyleSheets.push(sheet);
  Object.defineProperty(element, "textContent", {
    get: () => "",
    set: (text: string) => sheet.replaceSync(text),
  });
  const remove = element.remove.bind(element);
  element.remove = () => {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet);
    remove();
  };
  return element;
}

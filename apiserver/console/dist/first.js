// Runs before anything is painted: the page's frame has the chosen theme, and who isn't signed in doesn't see
// it.
const { dataset } = document.documentElement;
dataset.theme = localStorage.getItem("trireme-theme") ?? "";
if (!sessionStorage.getItem("trireme-token") && !location.hash.startsWith("#token=")) dataset.signedOut = "";

// The console's code is loaded meanwhile, and runs once the frame has been painted.
addEventListener("DOMContentLoaded", () => {
  const code = document.querySelector("link[rel=modulepreload]");
  const run = () => import(code.href);
  if (code) document.hidden ? run() : requestAnimationFrame(() => setTimeout(run));
});

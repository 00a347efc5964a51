import { options, render } from "preact";
import "./style.css";
import { App } from "./app";
import { joinTabs, takeTokenFromFragment } from "./api/session";
import { keepMomentInAddress } from "./moment-address";

// All that changes between two frames is drawn at once.
options.debounceRendering = (draw) => void (document.hidden ? setTimeout(draw) : requestAnimationFrame(draw));

takeTokenFromFragment();
joinTabs();
keepMomentInAddress();
// In an open tab, another address of `trireme dashboard` changes the fragment alone.
addEventListener("hashchange", () => takeTokenFromFragment() && location.reload());
document.body.replaceChildren();
render(<App />, document.body);
